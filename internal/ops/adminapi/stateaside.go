package node

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/state"
)

// serveStateDiscard deletes a set-aside copy of a function's state.
func (n *Node) serveStateDiscard(r *http.Request) (any, error) {
	return struct{}{}, n.actOnAside(r, "discard", n.state.Discard)
}

// serveStateReinstate puts a set-aside copy of a function's state back into service.
func (n *Node) serveStateReinstate(r *http.Request) (any, error) {
	function := r.PathValue("function")
	before, err := n.stateHome(function)
	if before == nil {
		return nil, err
	}
	if err := n.actOnAside(r, "reinstate", n.state.Reinstate); err != nil {
		return nil, err
	}
	n.awaitNewPrimary(r.Context(), function, before)
	return struct{}{}, nil
}

// actOnAside runs an action on the node that has the copy named in a request.
func (n *Node) actOnAside(r *http.Request, action string, local func(ctx context.Context, function, id string) error) error {
	function, node, id := r.PathValue("function"), perigee.NodeID(r.PathValue("node")), r.PathValue("id")
	switch v := n.View(); {
	case node == n.ID():
		return local(r.Context(), function, id)
	case !isNodeUp(v, node):
		return fmt.Errorf("%.80s is not a running node: see `perigee node ls`", node)
	case !feature.Supports(v.Observed.Nodes[node], feature.Forks):
		return fmt.Errorf("%s runs a release that cannot %s set-aside state: upgrade it first", node, action)
	}
	return n.relayStateCommand(r.Context(), "node", node, "/state/"+action+"/"+url.PathEscape(function)+"/"+url.PathEscape(id))
}

// awaitNewPrimary gives gossip a moment to bring the record that follows before.
func (n *Node) awaitNewPrimary(ctx context.Context, function string, before *perigee.Home) {
	control.Await(ctx, n.gossip, primaryRecordWait, func() bool {
		h, _ := state.Home(n.View(), function)
		return h != nil && h.Number > before.Number
	})
}

// asideProblems reports the set-aside copies of a function's state, or of all state if function is "".
func (s *stateSurvey) asideProblems(function string) (out []admin.Problem) {
	for _, id := range slices.Sorted(maps.Keys(s.reports)) {
		for _, c := range s.reports[id].SetAside {
			if function != "" && c.Function != function {
				continue
			}
			var inService state.LocalReplica
			if copies := s.copies(c.Function); len(copies) > 0 {
				inService = s.replicaOn(copies[0], c.Function)
			}
			text, critical := c.Describe(id, inService.Origin)
			p := stateProblem(admin.ProblemStateSetAside, admin.SeverityWarning, []string{c.Function}, text)
			if p.Since = c.Since; critical {
				p.Severity = admin.SeverityCritical
			}
			out = append(out, p)
		}
	}
	return out
}

// rivalPrimaries returns two nodes that can both acknowledge writes to a function's state, or nil. Two leaders of the same
// voters do not count, because only one of them has a majority.
func (s *stateSurvey) rivalPrimaries(function string) []perigee.NodeID {
	voters := func(r state.LocalReplica) (ids []perigee.NodeID) {
		for _, m := range r.Members {
			if m.Voter {
				ids = append(ids, m.Node)
			}
		}
		return ids
	}
	leaders := slices.DeleteFunc(s.copies(function), func(id perigee.NodeID) bool { return s.replicaOn(id, function).Replication == nil })
	for _, id := range leaders {
		if a, b := s.replicaOn(leaders[0], function), s.replicaOn(id, function); a.Group != b.Group || !slices.Equal(voters(a), voters(b)) {
			return slices.Sorted(slices.Values([]perigee.NodeID{leaders[0], id}))
		}
	}
	return nil
}

// recheckRivals asks rival primaries again, because their first reports may be from before and after a handover.
func (n *Node) recheckRivals(ctx context.Context, s *stateSurvey, function string) {
	ctx, cancel := context.WithTimeout(ctx, control.AskTime)
	defer cancel()
	asked := map[perigee.NodeID]bool{}
	for name := range s.view.Desired.Homes {
		for _, id := range s.rivalPrimaries(name) {
			asked[id] = true
		}
	}
	for id := range asked {
		if report, err := n.stateReport(ctx, id, function); err == nil {
			s.reports[id] = report
		}
	}
}

// forkProblems reports two primaries and set-aside copies of a function's state, or of all state if function is "".
func (s *stateSurvey) forkProblems(function string) (out []admin.Problem) {
	for _, name := range slices.Sorted(maps.Keys(s.view.Desired.Homes)) {
		if function != "" && name != function {
			continue
		}
		if rivals := s.rivalPrimaries(name); rivals != nil {
			out = append(out, stateProblem(admin.ProblemStateTwoPrimaries, admin.SeverityCritical, []string{name}, fmt.Sprintf(
				"the state of %s has two primaries, %s and %s, which do not see each other's writes: check the network between them; if this lasts, keep one with `perigee state promote %[1]s --at NODE --force`, which sets the other aside",
				name, rivals[0], rivals[1])))
		}
	}
	return append(out, s.asideProblems(function)...)
}
