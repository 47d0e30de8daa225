package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/node/workflow"
)

func TestInstancesThatNeedAttentionAreReportedAsWorkflows(t *testing.T) {
	var s Snapshot
	s.ObjectFailures = []object.Failure{
		{Function: "shop", Workflow: "order", Object: "/workflow-order/1002", LateAlarm: true},
		{Function: "shop", Object: "/Cart/anna", LateAlarm: true},
	}
	failures := workflow.Failures{Count: 9, Latest: admin.WorkflowSummary{ID: "1001", Error: &admin.WorkflowError{Name: "Error", Message: "no stock"}}}
	counts := admin.WorkflowCounts{Counts: map[string]int{"waiting": 2, "paused": 3, "complete": 7}, Restored: 3}
	s.Workflows = []workflow.Condition{
		{Function: "shop", Workflow: "idle"},
		{Function: "shop", Workflow: "order", Failures: failures, WorkflowCounts: counts},
		{Function: "shop", Workflow: "check", Failures: failures, Confined: true},
		{Function: "shop", Workflow: "old", Failures: failures, WorkflowCounts: counts, Stranded: true},
	}

	problems := append(s.failingObjectWarnings(), s.workflowWarnings()...)
	wanted := []admin.Problem{
		{Kind: admin.ProblemWorkflowOverdue, Message: "recently 1002", Command: "perigee workflow ls shop order"},
		{Kind: admin.ProblemObjectsFailing, Message: "late alarms", Command: "perigee logs shop"},
		{Kind: admin.ProblemWorkflowStalled, Message: "paused by a restore (3)", Command: "perigee workflow ls shop order --status paused"},
		{Kind: admin.ProblemWorkflowFailing, Message: "9 in the last hour, most recently 1001", Command: "perigee workflow ls shop order --status errored"},
		{Kind: admin.ProblemWorkflowFailing, Message: "most recently at", Command: "perigee workflow ls shop check --status errored"},
		{Kind: admin.ProblemWorkflowStalled, Message: "unfinished instances (5)", Command: "perigee objects ls shop"},
	}
	if len(problems) != len(wanted) {
		t.Fatalf("got %+v", problems)
	}
	for i, want := range wanted {
		if got := problems[i]; got.Kind != want.Kind || got.Command != want.Command || !strings.Contains(got.Message, want.Message) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
	if confined := problems[4].Message; strings.Contains(confined, "no stock") {
		t.Errorf("an error leaves its jurisdiction: %s", confined)
	}
}
