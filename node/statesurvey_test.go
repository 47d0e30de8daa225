package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state"
)

// threeReplicas returns a survey in which nodes a, b and c have a replica of each function, and a is the primary.
func threeReplicas(functions ...string) *stateSurvey {
	s := &stateSurvey{
		view: &perigee.View{
			Desired:  &perigee.Desired{Homes: map[string][]*perigee.Home{}, Functions: map[string]*perigee.Function{}, Revoked: map[perigee.NodeID]bool{}, Regions: perigee.BuiltinRegions()},
			Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
		},
		reports: map[perigee.NodeID]state.Report{}, silent: map[perigee.NodeID]bool{},
	}
	members := []state.Replica{{Node: "a", Voter: true, Current: true}, {Node: "b", Voter: true, Current: true}, {Node: "c", Voter: true, Current: true}}
	for _, m := range members {
		s.view.Observed.Nodes[m.Node] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: m.Node, Region: "fra"}, State: perigee.NodeAlive}
		s.reports[m.Node] = state.Report{Functions: map[string]state.LocalReplica{}}
		for _, name := range functions {
			s.view.Desired.Functions[name] = &perigee.Function{Name: name, Live: &perigee.Revision{}}
			s.view.Desired.Homes[name] = []*perigee.Home{{Node: "a", Standby: "b", Number: 1 << 50}}
			r := state.LocalReplica{Group: 1, Term: 1, Applied: 5, Members: members, Leader: "a"}
			if m.Node == "a" {
				r.Replication = &state.Replication{Guarantee: state.GuaranteeMajority, Primary: "a", Replicas: members}
			}
			s.reports[m.Node].Functions[name] = r
		}
	}
	return s
}

func (s *stateSurvey) kill(ids ...perigee.NodeID) {
	for _, id := range ids {
		delete(s.reports, id)
		s.silent[id], s.view.Observed.Nodes[id].State = true, perigee.NodeDead
	}
}

func (s *stateSurvey) alter(id perigee.NodeID, change func(*state.LocalReplica)) {
	r := s.replicaOn(id, "shop")
	change(&r)
	s.reports[id].Functions["shop"] = r
}

func TestStateSurveyDiagnosesReplicaFailures(t *testing.T) {
	leaderless := func(r *state.LocalReplica) { r.Leader, r.Leaderless, r.Warning = "", true, "run promote" }
	for name, c := range map[string]struct {
		fault   func(*stateSurvey)
		warning string         // the only one; "" = none
		promote perigee.NodeID // "" = no promotion is attempted
	}{
		"healthy":         {fault: func(*stateSurvey) {}},
		"election":        {func(s *stateSurvey) { s.kill("a"); s.alter("c", func(r *state.LocalReplica) { r.Applied++ }) }, "needs no action", "c"},
		"replica cut off": {func(s *stateSurvey) { s.alter("c", leaderless) }, "on c does not reach the primary a", ""},
		"lost majority":   {func(s *stateSurvey) { s.kill("a", "b"); s.alter("c", leaderless) }, "it has lost its majority: a is down and b is down, so only 1 of its 3 replicas is working: start a or b; if that is impossible, continue from the copy on c", "c"},
		"primary that has not noticed its lost majority": {func(s *stateSurvey) { s.kill("b", "c") }, "continue from the copy on a", "a"},
		"primary and standby removed": {func(s *stateSurvey) {
			s.kill("a", "b")
			s.view.Desired.Revoked = map[perigee.NodeID]bool{"a": true, "b": true}
		}, "a was removed and b was removed, so only 1 of its 3 replicas is working: continue from the copy on c", "c"},
		"overloaded": {func(s *stateSurvey) {
			s.kill("a", "b")
			s.view.Observed.Nodes["b"].State = perigee.NodeAlive
		}, "b did not respond in time", ""},
		"all down": {func(s *stateSurvey) { s.kill("a", "b", "c") }, "its primary a is down: start a; no other replica is up", ""},
		"damaged replica": {func(s *stateSurvey) {
			s.alter("b", func(r *state.LocalReplica) { r.Damaged, r.Faulty, r.Warning = true, true, "run promote" })
		}, "on b is damaged and will be copied again", ""},
	} {
		s := threeReplicas("shop")
		c.fault(s)
		if got := messages(s.warnings()); len(got) != min(len(c.warning), 1) || !strings.Contains(strings.Join(got, ""), c.warning) {
			t.Errorf("%s: warnings %q, want %q", name, got, c.warning)
		}
		if at, needed, err := s.choosePromotion("shop", s.home("shop"), "", false); needed != (c.promote != "") || needed && at != c.promote {
			t.Errorf("%s: promote %q, %v, %v; want %q", name, at, needed, err, c.promote)
		}
		if lost, _ := s.lost("shop"); lost {
			t.Errorf("%s: a backup may replace the state", name)
		}
	}
}

func TestSharedStateProblemIsOneWarning(t *testing.T) {
	var functions []string
	for i := range 300 {
		functions = append(functions, fmt.Sprintf("f%03d", i))
	}
	s := threeReplicas(functions...)
	s.kill("a", "b")
	if got := messages(s.warnings()); len(got) != 1 || !strings.Contains(got[0], "state of f000, f001, f002 and 297 more is") || !strings.Contains(got[0], "promote FUNCTION") {
		t.Errorf("%q", got)
	}
}
