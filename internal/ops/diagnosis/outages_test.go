package diagnosis

import (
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
