package diagnosis

import (
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// blockedHostProblems reports the nodes that cannot connect to a host of a function, although others can. That is only a hint
// while none of them has a replica, since a database may be meant to admit only some regions.
func (s *Snapshot) blockedHostProblems() (out []admin.Problem) {
	for _, b := range s.BlockedHosts {
		fn := s.View.Desired.Functions[b.Function]
		if fn == nil {
			continue
		}

		severity := admin.SeverityInfo
		var names []string
		for _, id := range b.Nodes {
			names = append(names, string(id))
			if n := s.View.Observed.Nodes[id]; n != nil && n.Revisions[fn.Live.ID] > perigee.Absent {
				severity = admin.SeverityWarning
			}
		}

		p := functionProblem(admin.ProblemHostUnreachable, severity, b.Function, "perigee explain placement", fmt.Sprintf(
			"function %s cannot connect to %s from %s, although it can from %s, so the routes that call this host run on other nodes where they may: allow the connection in the host's firewall and in the node's outbound_allow and outbound_deny, or keep the function away with placement.forbid",
			b.Function, b.Host, Abbreviate(names), b.Reaching))
		p.Since = b.Since
		out = append(out, p)
	}
	return out
}
