package diagnosis

import (
	"errors"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func TestRevisionThatFailedOnAMinorityOfReplicasIsReported(t *testing.T) {
	rollout := &placement.Rollout{Stage: placement.StageAll, Live: "new", Before: "old", Passed: []perigee.NodeID{"a", "b"}}
	s := Snapshot{View: threeReplicas("shop").View}
	s.Releases = map[string]Release{"shop": {Rollout: rollout}}
	fn := s.View.Desired.Functions["shop"]
	if got := s.functionUnavailableWarning(fn, false); len(got) != 0 {
		t.Errorf("a rollout without failures has the problems %+v", got)
	}
	rollout.Failed = []perigee.NodeID{"c"}
	got := s.functionUnavailableWarning(fn, false)
	if len(got) != 1 || got[0].Kind != admin.ProblemRolloutFailed || !strings.Contains(got[0].Message, "passed on a, b, but failed on c") {
		t.Errorf("got %+v", got)
	}
}

func TestDrainOfTheLastAllowedNodeIsAnOutage(t *testing.T) {
	survey := threeReplicas("shop")
	survey.kill("c")
	s := Snapshot{View: survey.View}
	fn, nodes := s.View.Desired.Functions["shop"], s.View.Observed.Nodes
	s.Self.ID, nodes["a"].Draining = "a", true
	if got := s.functionUnavailableWarning(fn, false); len(got) != 0 {
		t.Errorf("while b serves: %+v", got)
	}
	if got := s.processProblems(errors.New("draining")); len(got) != 1 || !strings.Contains(got[0].Message, "start it again") {
		t.Errorf("the drained node reports %+v", got)
	}
	nodes["b"].Draining = true
	got := s.functionUnavailableWarning(fn, false)
	if len(got) != 1 || got[0].Kind != admin.ProblemFunctionUnavailable || !strings.HasSuffix(got[0].Message, "restart a or b") {
		t.Errorf("got %+v", got)
	}
}
