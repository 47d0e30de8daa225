package node

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/engine"
	"github.com/perigee-edge/perigee/node/control"
)

// warnings returns the problems that `perigee status` shows. Each message names its subject and the next step.
func (n *Node) warnings(v *perigee.View, survey *stateSurvey, now time.Time) []string {
	return slices.Concat(
		noOperatorKeyWarning(n.gossip.Operators()),
		n.memberWarnings(now),
		n.outageWarnings(v),
		survey.warnings(),
		clockWarnings(n.gossip.Clocks(), now),
		n.revocationCheck.Worries(now),
		n.webCerts.Worries(now),
		n.caExpiryWarnings(v, now),
		n.tcpFallbackWarning(v),
		n.queue.Worries(),
		n.quarantineWarnings(),
		n.replicator.RowWorry(),
		outdatedEngineWarnings(v),
	)
}

// noOperatorKeyWarning reports that all operator keys have been revoked.
func noOperatorKeyWarning(operators []perigee.KeyID) []string {
	if len(operators) > 0 {
		return nil
	}
	return []string{"no operator key is left, so nodes and users cannot be added or removed: run `perigee restore` with an earlier backup and an operator key that was valid then"}
}

// maxDeadNodesListed limits how many dead nodes are listed individually.
const maxDeadNodesListed = 8

// memberWarnings names dead nodes and nodes that run on two machines.
func (n *Node) memberWarnings(now time.Time) (out []string) {
	var dead, signers []string
	up, signersUp := 0, 0
	members := n.gossip.Members()
	for _, m := range members {
		here := control.Askable(m.Peer) == nil
		if here && m.ID != n.ID() {
			up++
		}
		if m.HasRole(perigee.RoleSigner) {
			signers = append(signers, string(m.ID))
			if here {
				signersUp++
			}
		}
		if m.State == perigee.NodeDead {
			dead = append(dead, fmt.Sprintf("%s is dead%s: start it, or remove it with `perigee node rm %s`", m.ID, formatLastSeen(m, now), m.ID))
		}
		if m.Twin != "" {
			out = append(out, fmt.Sprintf("%s runs on two machines, at %s, with copies of one data directory: stop one of them, delete its data directory, and join it with a token of its own",
				m.ID, strings.Join(slices.Compact([]string{m.Addr.String(), m.Twin}), " and ")))
		}
	}
	if len(members) > 1 && up == 0 {
		out = append(out, "no other node responds at its last known address: start the other nodes; if their addresses changed, add peers = [\"IP:PORT\"] to node.toml and restart this node")
	}
	if len(signers) > 0 && signersUp == 0 {
		out = append(out, fmt.Sprintf("no signer is up: nodes cannot join, and node certificates expire within 30 days: start one of %s; if all are lost, recreate the cluster with `perigee backup` and `perigee restore`", strings.Join(signers, ", ")))
	}
	if more := len(dead) - maxDeadNodesListed; more > 0 {
		dead = append(dead[:maxDeadNodesListed], fmt.Sprintf("%d more nodes are dead: `perigee node ls` lists them", more))
	}
	return append(out, dead...)
}

// formatLastSeen describes when and at which address a member was last seen, if that is known.
func formatLastSeen(m gossip.Member, now time.Time) string {
	if m.Seen.IsZero() {
		return ""
	}
	return fmt.Sprintf(" since %s (last address %s)", m.Seen.UTC().Format(time.RFC3339), m.Addr)
}

// tcpFallbackWarning names the nodes that UDP does not reach.
func (n *Node) tcpFallbackWarning(v *perigee.View) []string {
	var over []string
	for _, p := range v.Observed.ByID() {
		if p.Routable() && p.ID != n.ID() && n.meshLink.TransportTo(p.ID) == "tcp" {
			over = append(over, string(p.ID))
		}
	}
	switch {
	case len(over) > 0:
		return []string{fmt.Sprintf("UDP does not get through to %s, so traffic uses the slower TCP fallback: open UDP port %d in both directions", strings.Join(over, ", "), n.advertisedAddr.Port())}
	case n.meshTCPError != "":
		return []string{"the TCP fallback is unavailable, so peers can reach this node only over UDP: " + n.meshTCPError}
	}
	return nil
}

// quarantineWarnings names the records that this release can't read.
func (n *Node) quarantineWarnings() (out []string) {
	for _, a := range n.gossip.Asides() {
		out = append(out, "record "+a.Record.Short()+" is quarantined because this release fails to read it ("+a.Why+"): report a bug and attach the file from state/aside")
	}
	return out
}

// outdatedEngineWarnings names the functions that run on an engine of another release.
func outdatedEngineWarnings(v *perigee.View) []string {
	var old []string
	for _, fn := range v.Desired.Functions {
		m := &fn.Live.Manifest
		if m.Engine.IsZero() {
			continue
		}
		if e, err := engine.ForSourceFile(m.Source); err == nil && e.Digest != m.Engine {
			old = append(old, fn.Name)
		}
	}
	if len(old) == 0 {
		return nil
	}
	slices.Sort(old)
	return []string{fmt.Sprintf("these functions run on the engine of another release: %s: redeploy them from their source to get this release's engine and security fixes (see CHANGELOG.md)", strings.Join(old, ", "))}
}
