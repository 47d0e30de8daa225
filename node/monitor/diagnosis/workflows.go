package diagnosis

import (
	"fmt"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/node/workflow"
)

// workflowWarnings reports the instances on this node that have failed, or that continue only if someone acts.
func (s *Snapshot) workflowWarnings() (out []admin.Problem) {
	for _, c := range s.Workflows {
		switch {
		case c.Stranded: // the commands for Workflows refuse it
			out = append(out, strandedWorkflowWarning(&c))
			continue
		case c.Restored > 0 && !s.Drill:
			out = append(out, workflowProblem(admin.ProblemWorkflowStalled, c.Function, c.Workflow, " --status paused", fmt.Sprintf(
				"are paused by a restore (%d): they repeat any steps that the restored data lacks, so check them, and then run `perigee workflow resume %s %s --restored`",
				c.Restored, c.Function, c.Workflow)))
		}

		if c.Failures.Count > 0 {
			out = append(out, failedWorkflowWarning(&c))
		}
	}
	return out
}

func strandedWorkflowWarning(c *workflow.Condition) admin.Problem {
	effect := "nothing runs its instances, or deletes them after their retention"
	if unfinished := c.Unfinished(); unfinished > 0 {
		effect = fmt.Sprintf("nothing runs its unfinished instances (%d)", unfinished)
	}
	return functionProblem(admin.ProblemWorkflowStalled, admin.SeverityWarning, c.Function, "perigee objects ls", fmt.Sprintf(
		"the live revision of %s lacks the Workflow %s, so %s: deploy a revision that has it, or delete them with `perigee objects drop %[1]s %[4]s`",
		c.Function, c.Workflow, effect, perigee.WorkflowClass(c.Workflow)))
}

func failedWorkflowWarning(c *workflow.Condition) admin.Problem {
	latest := c.Failures.Latest
	ended := latest.Ended.UTC().Format(time.RFC3339)
	text := fmt.Sprintf("have failed (%d in the last hour, most recently at %s)", c.Failures.Count, ended)
	if !c.Confined && latest.Error != nil {
		text = fmt.Sprintf("have failed (%d in the last hour, most recently %.100s at %s): %.300q", c.Failures.Count, latest.ID, ended, latest.Error.String())
	}
	return workflowProblem(admin.ProblemWorkflowFailing, c.Function, c.Workflow, " --status errored", text)
}

func overdueWorkflowWarning(f object.Failure) admin.Problem {
	latest := strings.TrimPrefix(f.Object, "/"+perigee.WorkflowClass(f.Workflow)+"/")
	return workflowProblem(admin.ProblemWorkflowOverdue, f.Function, f.Workflow, "", fmt.Sprintf(
		"were overdue, because the node lacks CPU time or memory, or the budget is spent (%d so far, most recently %s at %s): %q",
		f.Count, latest, f.Last.UTC().Format(time.RFC3339), f.Reason))
}

// workflowProblem says what some instances do. filter has the flags that list them.
func workflowProblem(kind admin.ProblemKind, function, name, filter, predicate string) admin.Problem {
	p := functionProblem(kind, admin.SeverityWarning, function, "perigee workflow ls", fmt.Sprintf("instances of the Workflow %s of %s %s", name, function, predicate))
	p.Command += " " + name + filter
	return p
}
