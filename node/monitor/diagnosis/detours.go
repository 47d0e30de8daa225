package diagnosis

import (
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/node/admin"
)

// detourProblems reports the peers that this node cannot connect to. That is expected of a node behind NAT.
func (s *Snapshot) detourProblems() (out []admin.Problem) {
	var broken, behindNAT []peerlink.Detour
	for _, d := range s.Detours {
		if !IsNodeUp(s.View, d.Peer) {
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
			Kind:     admin.ProblemDetour,
			Severity: severity,
			Subject:  admin.Subject{Node: s.Self.ID, Region: s.Self.Region},
			Command:  "perigee node ls",
			Since:    detours[0].Since,
		}
		var paths []string
		for _, d := range detours {
			path := fmt.Sprintf("%s through the relay %s", d.Peer, d.Relay)
			if d.Relay == "" {
				path = fmt.Sprintf("%s over a connection that %[1]s has opened", d.Peer)
			}
			paths = append(paths, fmt.Sprintf("%s (%v)", path, d.RTT.Round(time.Millisecond)))
			if d.Since.Before(p.Since) {
				p.Since = d.Since
			}
		}
		p.Message = fmt.Sprintf("%s reaches %s, because %s", s.Self.ID, Abbreviate(paths), advice)
		out = append(out, p)
	}
	report(broken, admin.SeverityWarning, "the direct path is broken: check the network and the firewalls between these nodes")
	report(behindNAT, admin.SeverityInfo, "NAT or a firewall blocks incoming connections: for direct connections, forward the cluster port and set advertise")
	return out
}
