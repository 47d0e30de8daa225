package node

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/ops/history"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/node/admin"
)

// serveStateAuto lets the primary of a function's state follow its traffic.
func (n *Node) serveStateAuto(r *http.Request) (any, error) {
	function := r.PathValue("function")
	if h, err := n.stateHome(function); h == nil {
		return nil, err
	}
	if err := n.state.MoveAutomatically(r.Context(), function); err != nil {
		return nil, err
	}
	n.recordStateCommand(r, admin.Change{Action: admin.ActionStateAuto, Function: function})
	return struct{}{}, nil
}

// recordStateCommand adds a command that has no signed record to the history.
func (n *Node) recordStateCommand(r *http.Request, c admin.Change) {
	c.Time, c.Key = time.Now().UTC(), perigee.KeyID("socket:"+n.ID())
	if pub, remote := peerlink.AdminKeyFrom(r.Context()); remote {
		c.Key = record.KeyIDOf(pub)
	}
	c.ID = digest.Sum(fmt.Appendf(nil, "state command\x00%s\x00%s\x00%d", n.ID(), c.Function, c.Time.UnixNano()))
	n.history.Add(c)
}

// recordStateMove adds the automatic move that has made this node a primary to the history. The ID is the same after a
// restart.
func (n *Node) recordStateMove(function string, at time.Time, reason string) {
	n.history.Add(admin.Change{
		ID: digest.Sum(fmt.Appendf(nil, "state move\x00%s\x00%d", function, at.UnixMilli())), Time: at,
		Action: admin.ActionStateMove, Function: function, Target: string(n.ID()), Detail: history.Printable(reason),
	})
}

// readReplicas lists the read replicas of a function's state on the nodes that reported.
func (s *stateSurvey) readReplicas(function string) (list []group.ReadReplica) {
	for _, id := range slices.Sorted(maps.Keys(s.reports)) {
		if r, ok := s.reports[id].ReadReplicas[function]; ok {
			list = append(list, r)
		}
	}
	return list
}

// placementHints reports state that is correct and available, but may be slower than it could be.
func (s *stateSurvey) placementHints() (out []admin.Problem) {
	var fixed []string
	canMove := len(s.view.Observed.Nodes) > 1 && group.FollowsTraffic(s.view)
	for _, fn := range s.view.Desired.ByName() {
		if len(s.view.Desired.Homes[fn.Name]) == 0 || !fn.Live.Manifest.KeepsState() {
			continue
		}
		hint := func(kind admin.ProblemKind, format string, args ...any) {
			out = append(out, stateProblem(kind, admin.SeverityInfo, []string{fn.Name}, fmt.Sprintf(format, args...)))
		}
		switch r := s.replication(fn.Name); {
		case r == nil || r.Chooser != group.ChosenByEarlierRelease || !canMove:
		case r.Advice != "":
			hint(admin.ProblemStateFixed, "the primary of the state of %s stays where an earlier release left it, although %s: let it follow its traffic with `perigee state move %[1]s --auto`", fn.Name, r.Advice)
		default:
			fixed = append(fixed, fn.Name)
		}
		for _, r := range s.readReplicas(fn.Name) {
			if r.Problem != "" {
				hint(admin.ProblemReadReplica, "reads of the state of %s on %s go to the primary, because the read replica there is not current: %s", fn.Name, r.Node, r.Problem)
			}
		}
	}
	if len(fixed) > 0 {
		argument := "FUNCTION"
		if len(fixed) == 1 {
			argument = fixed[0]
		}
		out = append(out, stateProblem(admin.ProblemStateFixed, admin.SeverityInfo, fixed, fmt.Sprintf(
			"the primary of the state of %s stays where an earlier release left it: let it follow its traffic with `perigee state move %s --auto`, or keep it with `perigee state move %[2]s NODE`", abbreviate(fixed), argument)))
	}
	return out
}
