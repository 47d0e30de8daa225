package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

const (
	shownInstances = 50
	shownSteps     = 200
	// searchedWorkflows limits the queries of one search. The tab of a function searches all of its Workflows.
	searchedWorkflows = 50
)

// workflowList is a Workflow with a page of its instances.
type workflowList struct {
	Name      string
	After     string // where the page begins; "" = with the newest
	Counts    result[admin.WorkflowCounts]
	Instances result[admin.WorkflowPage]
}

// Statuses returns the statuses that some instance has.
func (l workflowList) Statuses() []string {
	return slices.DeleteFunc(slices.Clone(admin.WorkflowStatuses), func(status string) bool { return l.Counts.Value.Counts[status] == 0 })
}

// ownWorkflows returns the names of the Workflows that a function implements.
func ownWorkflows(fn *perigee.Function) []string {
	declared := fn.Live.Manifest.Workflows
	return slices.DeleteFunc(slices.Sorted(maps.Keys(declared)), func(name string) bool { return declared[name].Function != "" })
}

func instancePath(function, workflow, id string) string {
	return "/functions/" + function + "/workflows/" + url.PathEscape(workflow) + "/" + url.PathEscape(id)
}

// workflowsTab takes the parameters status and id for all Workflows, and page, which is "WORKFLOW CURSOR", for one.
func workflowsTab(v *visit, f *admin.FunctionStatus) page {
	paged, cursor, _ := strings.Cut(v.Query.Get("page"), " ")
	id := strings.TrimSpace(v.Query.Get("id"))
	commands := []string{"workflow ls " + f.Name}
	var lists []workflowList
	for _, name := range ownWorkflows(f.Function) {
		counts := workflowQuery(v, f, name, "counts", func(ctx context.Context, c Cluster) (admin.WorkflowCounts, error) {
			return c.WorkflowCounts(ctx, f.Name, name)
		}).start(v)

		l := workflowList{Name: name}
		if name == paged {
			l.After = cursor
		}
		if id == "" {
			l.Instances = v.instancesQuery(f, name, l.After).load(v)
		} else {
			l.Instances = pageOfOne(v.instanceQuery(f, name, id).load(v))
		}
		l.Counts = counts()

		lists = append(lists, l)
		commands = append(commands, "workflow ls "+f.Name+" "+name)
	}
	return page{Template: "function-workflows", Title: "Workflows", Commands: commands, Data: lists}
}

func (v *visit) instancesQuery(f *admin.FunctionStatus, workflow, after string) query[admin.WorkflowPage] {
	filter := url.Values{"status": {v.Query.Get("status")}, "limit": {fmt.Sprint(shownInstances)}, "after": {after}}
	return workflowQuery(v, f, workflow, filter.Encode(), func(ctx context.Context, c Cluster) (admin.WorkflowPage, error) {
		return c.WorkflowInstances(ctx, f.Name, workflow, filter)
	})
}

// instanceQuery has the value nil if the instance does not exist.
func (v *visit) instanceQuery(f *admin.FunctionStatus, workflow, id string) query[*admin.WorkflowInstance] {
	return workflowQuery(v, f, workflow, "instance "+id, func(ctx context.Context, c Cluster) (*admin.WorkflowInstance, error) {
		instance, err := c.WorkflowInstance(ctx, f.Name, workflow, id, -shownSteps)
		if errors.Is(err, admin.ErrNoInstance) {
			return nil, nil
		}
		return &instance, err
	})
}

func pageOfOne(instance result[*admin.WorkflowInstance]) result[admin.WorkflowPage] {
	r := result[admin.WorkflowPage]{OK: instance.OK, Err: instance.Err}
	if instance.Value != nil {
		r.Value.Instances = []admin.WorkflowSummary{instance.Value.WorkflowSummary}
	}
	return r
}

// findInstance returns the page of the first instance with an ID, or "".
func (v *visit) findInstance(functions []admin.FunctionStatus, id string) string {
	var paths []string
	var results []func() result[*admin.WorkflowInstance]
	for _, f := range functions {
		for _, name := range ownWorkflows(f.Function) {
			if !f.OutOfScope && len(results) < searchedWorkflows {
				paths = append(paths, instancePath(f.Name, name, id))
				results = append(results, v.instanceQuery(&f, name, id).start(v))
			}
		}
	}

	for i, await := range results {
		if await().Value != nil {
			return paths[i]
		}
	}
	return ""
}

// workflowQuery returns a query that goes through a node which may handle a Workflow's data.
func workflowQuery[T any](v *visit, f *admin.FunctionStatus, workflow, key string, call func(context.Context, Cluster) (T, error)) query[T] {
	node := v.nodeForWorkflow(f.Function, workflow)
	return query[T]{"Workflow data", f.Name + " " + workflow + " " + key, v.refreshInterval(), func(ctx context.Context, _ Cluster) (value T, err error) {
		err = v.server.callNode(ctx, node, func(c Cluster) (err error) {
			value, err = call(ctx, c)
			return err
		})
		return value, err
	}}
}

// nodeForWorkflow is like nodeInsideResidency, for all hard rules and the Workflow's jurisdiction.
func (v *visit) nodeForWorkflow(fn *perigee.Function, workflow string) perigee.NodeID {
	j, _ := objectid.ParseJurisdiction(fn.Live.Manifest.Workflows[workflow].Jurisdiction) // the deploy has checked it
	var found perigee.NodeID
	for _, n := range v.Nodes {
		_, allowed := placement.Allowed(fn.Policy(), n.NodeClaims, v.catalogue)
		within := j == objectid.Anywhere || slices.Contains(v.catalogue.Groups(n.Region), j.Group())
		if !allowed || !within || n.State != perigee.NodeAlive {
			continue
		}
		if n.Self {
			return ""
		}
		found = cmp.Or(found, n.ID)
	}
	return found
}

// timeline is the data of an instance's page.
type timeline struct {
	Workflow string
	Instance result[*admin.WorkflowInstance]
	Rows     []timelineRow
	Start    time.Time // the ends of the axis
	End      time.Time
}

type timelineRow struct {
	admin.WorkflowStep
	Offset  string // from the beginning of the run
	Elapsed string
	Bars    []timelineBar
}

// OmittedAttempts returns the number of early attempts that the instance no longer stores.
func (r timelineRow) OmittedAttempts() int { return r.AttemptCount - len(r.Attempts) }

// timelineBar is a period of a step. X and Width are fractions of the axis.
type timelineBar struct {
	X, Width float64
	Class    string // of graphics.css
	Title    string
}

func instanceTab(v *visit, f *admin.FunctionStatus) page {
	workflow, id := v.request.PathValue("workflow"), v.request.PathValue("id")
	instance := v.instanceQuery(f, workflow, id).load(v)
	if instance.OK && instance.Value == nil {
		return notFound("The Workflow " + workflow + " has no instance " + id + ". It may have been deleted, or its retention has ended.")
	}

	p := page{Template: "function-instance", Title: id, Data: newTimeline(workflow, instance, v.Now)}
	if instance.OK { // the names are otherwise arbitrary text from the URL
		p.Commands = []string{"workflow show " + f.Name + " " + workflow + " " + id}
	}
	return p
}

func newTimeline(workflow string, instance result[*admin.WorkflowInstance], now time.Time) timeline {
	if !instance.OK {
		return timeline{Instance: instance}
	}

	t := timeline{Workflow: workflow, Instance: instance, End: cmp.Or(instance.Value.Ended, now)}
	steps := instance.Value.Steps
	if len(steps) == 0 {
		return t
	}

	t.Start = steps[0].Started
	for _, s := range steps {
		ended := cmp.Or(s.Ended, t.End)
		row := timelineRow{WorkflowStep: s, Offset: display.Elapsed(s.Started.Sub(instance.Value.Began())), Elapsed: display.Elapsed(ended.Sub(s.Started))}

		// The attempts are drawn over this bar, which remains visible between them.
		row.Bars = append(row.Bars, t.bar(s.Started, ended, "wait", "Waiting"))
		for _, a := range s.Attempts {
			class, title := "c0", fmt.Sprint("Attempt ", a.Number)
			if a.Error != nil {
				class, title = "bad", title+": "+a.Error.String()
			}
			row.Bars = append(row.Bars, t.bar(a.Started, cmp.Or(a.Ended, ended), class, title))
		}
		t.Rows = append(t.Rows, row)
	}
	return t
}

// bar has a minimum width, because a step of milliseconds may stand beside a wait of days.
func (t timeline) bar(from, until time.Time, class, title string) timelineBar {
	const minWidth = 0.008
	length := float64(max(t.End.Sub(t.Start), time.Millisecond))
	width := min(max(float64(until.Sub(from))/length, minWidth), 1)
	x := min(max(float64(from.Sub(t.Start))/length, 0), 1-width)
	return timelineBar{x, width, class, title}
}

// workflowBadge describes the status of an instance or a step.
func workflowBadge(status string) badge {
	switch status {
	case "complete":
		return badge{good, "Complete"}
	case "errored":
		return badge{bad, "Errored"}
	case "paused":
		return badge{warning, "Paused"}
	case "waitingForPause":
		return badge{warning, "Pausing"}
	}
	first := min(1, len(status))
	return badge{neutral, strings.ToUpper(status[:first]) + status[first:]}
}
