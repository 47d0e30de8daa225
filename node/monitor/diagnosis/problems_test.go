package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestRegionIsReportedDownWhenNoneOfItsNodesRuns(t *testing.T) {
	v := threeReplicas("shop").View
	v.Desired = perigee.NewDesired(*v.Desired)
	var members []gossip.Member
	for _, p := range v.Observed.Nodes {
		members = append(members, gossip.Member{Peer: p})
	}
	v.Observed.Nodes["a"].State, v.Observed.Nodes["b"].State, v.Observed.Nodes["c"].State = perigee.NodeDead, perigee.NodeLeft, perigee.NodeSuspect
	if got := RegionProblems(v, members); got != nil {
		t.Errorf("with a suspect node: %+v", got)
	}
	v.Observed.Nodes["c"].State = perigee.NodeDead
	if got := RegionProblems(v, members); len(got) != 1 || got[0].Subject.Region != "fra" || !slices.Equal(got[0].Functions, []string{"shop"}) {
		t.Errorf("without a running node: %+v", got)
	}
	for state, want := range map[perigee.NodeState]string{perigee.NodeDead: "critical", perigee.NodeLeft: "warning"} {
		v.Observed.Nodes["a"].State, v.Observed.Nodes["c"].State = perigee.NodeLeft, state
		if got := RegionProblems(v, members); len(got) != 1 || string(got[0].Severity) != want {
			t.Errorf("the last node is %s: %+v, want %s", state, got, want)
		}
	}
}

func TestStatusNotesWhenBucketsHaveFewerThanThreeEligibleNodes(t *testing.T) {
	s := threeReplicas("shop", "stateless")
	v := s.View
	v.Desired.Functions["shop"].Live.Manifest.State = map[string]perigee.Bucket{"carts": {}}
	v.Desired = perigee.NewDesired(*v.Desired)
	s.kill("c") // a node that is down still counts
	if got := fewStateNodesProblems(v); got != nil {
		t.Errorf("with three nodes: %+v", got)
	}
	for _, c := range []struct {
		removed perigee.NodeID
		want    string
	}{{"c", "only two nodes"}, {"b", "only one node"}} {
		v.Desired.Revoked[c.removed] = true
		got := fewStateNodesProblems(v)
		if len(got) != 1 || got[0].Subject.Function != "shop" || !strings.Contains(got[0].Message, c.want) || admin.NewHealth(got).Verdict != admin.VerdictHealthy {
			t.Errorf("got %+v, want an informational entry with %q", got, c.want)
		}
	}
}

func TestStateProblemIsCriticalOnlyWhenQuorumIsLost(t *testing.T) {
	s := threeReplicas("a", "b", "c", "d")
	for _, c := range []struct {
		kill    perigee.NodeID
		kind    admin.ProblemKind
		verdict admin.Verdict
	}{{"a", admin.ProblemStateDegraded, admin.VerdictDegraded}, {"b", admin.ProblemStateUnavailable, admin.VerdictCritical}} {
		s.kill(c.kill)
		if h := admin.NewHealth(s.warnings(time.Now())); len(h.Problems) != 1 || h.Problems[0].Kind != c.kind || h.Verdict != c.verdict || len(h.Problems[0].Functions) != 4 {
			t.Errorf("after losing %s: %+v", c.kill, h)
		}
	}
}
