package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// clusterWarnings returns the warnings about the cluster's operators, members, functions and state.
func (s *Snapshot) clusterWarnings() []admin.Problem {
	return slices.Concat(
		clusterProblems(admin.ProblemNoOperator, admin.SeverityCritical, "perigee key ls", noOperatorKeyWarning(s.Operators)),
		s.memberWarnings(),
		s.outageWarnings(),
		s.State.warnings(s.Now),
	)
}

// connectionWarnings returns the warnings about certificates, and about this node's connections to its peers.
func (s *Snapshot) connectionWarnings() []admin.Problem {
	return slices.Concat(
		s.ownProblems(admin.ProblemNodeIsolated, admin.SeverityCritical, "perigee node ls", s.IsolationWarnings),
		clusterProblems(admin.ProblemCertificate, admin.SeverityWarning, "perigee cert ls", slices.Concat(s.CertificateWarnings, s.caExpiryWarnings())),
		s.ownProblems(admin.ProblemTransport, admin.SeverityWarning, "perigee node ls", s.tcpFallbackWarning()),
	)
}

// localWarnings returns the warnings that only this node can find, and that make sense when another node shows them.
func (s *Snapshot) localWarnings() (out []admin.Problem) {
	for _, w := range s.QueueWarnings {
		if w.Function == "" {
			out = append(out, s.ownProblems(admin.ProblemQueue, admin.SeverityWarning, "perigee queue ls", []string{w.Text})...)
		} else {
			out = append(out, functionProblem(admin.ProblemQueue, admin.SeverityWarning, w.Function, "perigee queue ls", w.Text))
		}
	}
	return slices.Concat(out, s.lockedDatabaseWarnings(), s.refusedWriteWarnings(), s.exhaustedBufferWarnings(), s.failingObjectWarnings(), s.workflowWarnings(), s.failingInstanceWarnings(), s.containerWarnings(),
		s.ownProblems(admin.ProblemQuarantine, admin.SeverityWarning, "perigee node ls", s.quarantineWarnings()),
		s.ownProblems(admin.ProblemNodeOverfull, admin.SeverityWarning, "perigee ls", s.OverfullWarnings),
		s.diskSpaceWarnings(),
		s.failingWriteWarnings(),
		s.containerFileWarnings(),
		s.secretWarnings(),
		s.deployWarnings(replicaDeployReasons),
		s.saturationWarnings(),
	)
}

// clusterProblems returns a problem of the whole cluster for each message.
func clusterProblems(kind admin.ProblemKind, severity admin.Severity, command string, messages []string) (out []admin.Problem) {
	for _, m := range messages {
		out = append(out, admin.Problem{Kind: kind, Severity: severity, Message: m, Command: command})
	}
	return out
}

// ownProblems returns a problem of this node for each message.
func (s *Snapshot) ownProblems(kind admin.ProblemKind, severity admin.Severity, command string, messages []string) []admin.Problem {
	out := clusterProblems(kind, severity, command, messages)
	for i := range out {
		out[i].Subject = admin.Subject{Node: s.Self.ID, Region: s.Self.Region}
	}
	return out
}

// noOperatorKeyWarning reports that all operator keys have been revoked.
func noOperatorKeyWarning(operators []perigee.KeyID) []string {
	if len(operators) > 0 {
		return nil
	}
	return []string{"no operator key is left, so nodes and users cannot be added or removed: run `perigee restore` with an earlier backup and an operator key that was valid then"}
}

// memberWarnings names dead nodes and nodes that run on two machines.
func (s *Snapshot) memberWarnings() (out []admin.Problem) {
	var dead []admin.Problem
	var signers []string
	up, signersUp := 0, 0
	for _, m := range s.Members {
		here := peercall.Askable(m.Peer) == nil
		if here && m.ID != s.Self.ID {
			up++
		}
		if m.HasRole(perigee.RoleSigner) {
			signers = append(signers, string(m.ID))
			if here {
				signersUp++
			}
		}
		if m.State == perigee.NodeDead {
			dead = append(dead, nodeDownProblem(s.View, m, "is dead"))
		}
		if m.Twin != "" {
			out = append(out, admin.Problem{
				Kind:     admin.ProblemNodeDuplicate,
				Severity: admin.SeverityCritical,
				Subject:  nodeSubject(m.Peer),
				Command:  "perigee node ls",
				Message: fmt.Sprintf("%s runs on two machines, at %s, with copies of one data directory: stop one of them, save its data with `perigee node export FILE`, move its data directory away, and join it with a token of its own",
					m.ID, strings.Join(slices.Compact([]string{m.Addr.String(), m.Twin}), " and ")),
			})
		}
	}
	if len(s.Members) > 1 && up == 0 {
		severity := admin.SeverityCritical
		if allStopped(s.Members, s.Self.ID) {
			severity = admin.SeverityWarning
		}
		out = append(out, s.ownProblems(admin.ProblemNodeIsolated, severity, "perigee node ls", []string{
			"no other node responds at its last known address: start the other nodes; if their addresses changed, add peers = [\"IP:PORT\"] to node.toml and restart this node",
		})...)
	}
	if len(signers) > 0 && signersUp == 0 {
		out = append(out, admin.Problem{
			Kind:     admin.ProblemNoSigner,
			Severity: admin.SeverityWarning,
			Command:  "perigee node ls",
			Message:  fmt.Sprintf("no signer is up: nodes cannot join, and node certificates expire within 30 days: start one of %s; if all are lost, recreate the cluster with `perigee backup` and `perigee restore`", strings.Join(signers, ", ")),
		})
	}
	return append(out, dead...)
}

// formatLastSeen describes when and at which address a member was last seen, if that is known.
func formatLastSeen(m gossip.Member) string {
	if m.Seen.IsZero() {
		return ""
	}
	return fmt.Sprintf(" since %s (last address %s)", m.Seen.UTC().Format(time.RFC3339), m.Addr)
}

// tcpFallbackWarning names the nodes that UDP does not reach.
func (s *Snapshot) tcpFallbackWarning() []string {
	switch {
	case len(s.OverTCP) > 0:
		return []string{fmt.Sprintf("UDP does not get through to %s, so traffic uses the slower TCP fallback: open UDP port %d in both directions, "+
			"and give any tunnel between the nodes an MTU of at least 1328", strings.Join(s.OverTCP, ", "), s.MeshPort)}
	case s.TCPError != "":
		return []string{"the TCP fallback is unavailable, so peers can reach this node only over UDP: " + s.TCPError}
	}
	return nil
}

// quarantineWarnings names the records that this release can't read.
func (s *Snapshot) quarantineWarnings() (out []string) {
	for _, a := range s.Quarantined {
		out = append(out, "record "+a.Record.Short()+" is quarantined on "+string(s.Self.ID)+" because this release fails to read it ("+a.Why+"): report a bug and attach the file from state/aside")
	}
	if s.UnknownRecords > 0 {
		out = append(out, fmt.Sprintf("%s cannot read %d of its metadata records, which a later release has written, so it keeps all code that they may need: upgrade it", s.Self.ID, s.UnknownRecords))
	}
	return out
}

// outdatedEngineWarnings names the functions that run on an engine of another release.
func outdatedEngineWarnings(v *perigee.View) []admin.Problem {
	var old []string
	for _, fn := range v.Desired.Functions {
		m := &fn.Live.Manifest
		if m.Engine.IsZero() || m.Engine == engine.PreviousJavaScript.Digest {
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
	return []admin.Problem{{
		Kind:      admin.ProblemEngineOutdated,
		Severity:  admin.SeverityWarning,
		Functions: old,
		Command:   "perigee ls",
		Message:   fmt.Sprintf("these functions run on the engine of another release: %s: redeploy them from their source to get this release's engine and security fixes (see CHANGELOG.md)", strings.Join(old, ", ")),
	}}
}
