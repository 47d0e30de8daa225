package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/object"
)

func TestFailedAndOverdueInstancesAreReportedAsWorkflows(t *testing.T) {
	var s Snapshot
	s.ObjectFailures = []object.Failure{
		{Function: "shop", Workflow: "order", Object: "/workflow-order/1001"},
		{Function: "shop", Workflow: "order", Object: "/workflow-order/1002", LateAlarm: true},
		{Function: "shop", Object: "/Cart/anna", LateAlarm: true},
	}
	problems := s.failingObjectWarnings()
	for i, want := range []admin.Problem{
		{Kind: admin.ProblemWorkflowFailing, Message: "recently 1001", Command: "perigee workflow ls shop order --status errored"},
		{Kind: admin.ProblemWorkflowOverdue, Message: "recently 1002", Command: "perigee workflow ls shop order"},
		{Kind: admin.ProblemObjectsFailing, Message: "late alarms", Command: "perigee logs shop"},
	} {
		if got := problems[i]; got.Kind != want.Kind || got.Command != want.Command || !strings.Contains(got.Message, want.Message) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
