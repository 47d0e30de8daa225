package node

import (
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

// relayMembers returns the other members that can relay and accept relayed packets, and whether each is running.
func (n *Node) relayMembers() map[perigee.NodeID]bool {
	v, members := n.View(), map[perigee.NodeID]bool{}
	for id, p := range v.Observed.Nodes {
		if id != n.ID() && feature.Supports(p, feature.Relays) && !v.Desired.Revoked[id] && n.gossip.Member(id) {
			members[id] = control.Askable(p) == nil
		}
	}
	return members
}

// relayRegion returns the region of the node that relays a peer's response, or "".
func (n *Node) relayRegion(resp *http.Response) perigee.Region {
	if id := n.meshLink.RelayOf(resp); id != "" {
		if p := n.View().Observed.Nodes[id]; p != nil {
			return p.Region
		}
	}
	return ""
}

// detourProblems reports the peers that this node cannot connect to. That is expected of a node behind NAT.
func (n *Node) detourProblems() (out []admin.Problem) {
	var broken, behindNAT []peerlink.Detour
	for _, d := range n.meshLink.Detours() {
		if !isNodeUp(n.View(), d.Peer) {
			continue
		}
		if d.BehindNAT {
			behindNAT = append(behindNAT, d)
		} else {
			broken = append(broken, d)
		}
	}
	report := func(detours []peerlink.Detour, severity admin.Severity, advice string) {
		if len(detours) == 0 {
			return
		}
		p := admin.Problem{
			Kind: admin.ProblemDetour, Severity: severity, Subject: admin.Subject{Node: n.ID(), Region: n.Claims().Region},
			Command: "perigee node ls", Since: detours[0].Since,
		}
		var paths []string
		for _, d := range detours {
			path := fmt.Sprintf("%s through the relay %s", d.Peer, d.Relay)
			if d.Relay == "" {
				path = fmt.Sprintf("%s over a connection that %[1]s has opened", d.Peer)
			}
			if paths = append(paths, fmt.Sprintf("%s (%v)", path, d.RTT.Round(time.Millisecond))); d.Since.Before(p.Since) {
				p.Since = d.Since
			}
		}
		p.Message = fmt.Sprintf("%s reaches %s, because %s", n.ID(), abbreviate(paths), advice)
		out = append(out, p)
	}
	report(broken, admin.SeverityWarning, "the direct path is broken: check the network and the firewalls between these nodes")
	report(behindNAT, admin.SeverityInfo, "NAT or a firewall blocks incoming connections: for direct connections, forward the cluster port and set advertise")
	return out
}
