package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

const (
	shownInstances = 50
	shownSteps     = 200
)

// workflowList is a Workflow with its newest instances.
type workflowList struct {
	Name      string
	Counts    result[admin.WorkflowCounts]
	Instances result[admin.WorkflowPage]
}

// Statuses returns the statuses that some instance has.
func (l workflowList) Statuses() []string {
	return slices.DeleteFunc(slices.Clone(admin.WorkflowStatuses), func(status string) bool { return l.Counts.Value.Counts[status] == 0 })
}

func workflowsTab(v *visit, f *admin.FunctionStatus) page {
	filter := url.Values{"status": {v.Query.Get("status")}, "limit": {fmt.Sprint(shownInstances)}}
	commands := []string{"workflow ls " + f.Name}
	var lists []workflowList
	for _, name := range slices.Sorted(maps.Keys(f.Live.Manifest.Workflows)) {
		if f.Live.Manifest.Workflows[name].Function != "" {
			continue
		}
		counts := workflowQuery(v, f, name, "counts", func(ctx context.Context, c Cluster) (admin.WorkflowCounts, error) {
			return c.WorkflowCounts(ctx, f.Name, name)
		}).start(v)
		instances := workflowQuery(v, f, name, filter.Encode(), func(ctx context.Context, c Cluster) (admin.WorkflowPage, error) {
			return c.WorkflowInstances(ctx, f.Name, name, filter)
		}).load(v)
		lists = append(lists, workflowList{name, counts(), instances})
		commands = append(commands, "workflow ls "+f.Name+" "+name)
	}
	return page{Template: "function-workflows", Title: "Workflows", Commands: commands, Data: lists}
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
	Instance result[admin.WorkflowInstance]
	Rows     []timelineRow
	Start    time.Time // the ends of the axis
	End      time.Time
}

type timelineRow struct {
	admin.WorkflowStep
	Elapsed string
	Bars    []timelineBar
}

// timelineBar is a period of a step. X and Width are fractions of the axis.
type timelineBar struct {
	X, Width float64
	Class    string // of graphics.css
	Title    string
}

func instanceTab(v *visit, f *admin.FunctionStatus) page {
	workflow, id := v.request.PathValue("workflow"), v.request.PathValue("id")
	instance := workflowQuery(v, f, workflow, "instance "+id, func(ctx context.Context, c Cluster) (admin.WorkflowInstance, error) {
		return c.WorkflowInstance(ctx, f.Name, workflow, id, -shownSteps)
	}).load(v)

	p := page{Template: "function-instance", Title: id, Data: newTimeline(workflow, instance, v.Now)}
	if instance.OK { // the names are otherwise arbitrary text from the URL
		p.Commands = []string{"workflow show " + f.Name + " " + workflow + " " + id}
	}
	return p
}

func newTimeline(workflow string, instance result[admin.WorkflowInstance], now time.Time) timeline {
	t := timeline{Workflow: workflow, Instance: instance, End: cmp.Or(instance.Value.Ended, now)}
	steps := instance.Value.Steps
	if len(steps) == 0 {
		return t
	}

	t.Start = steps[0].Started
	for _, s := range steps {
		ended := cmp.Or(s.Ended, t.End)
		row := timelineRow{WorkflowStep: s, Elapsed: display.Elapsed(ended.Sub(s.Started))}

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

// elapsed formats the time between two moments. A zero end stands for now.
func elapsed(start, end time.Time) string { return display.Elapsed(cmp.Or(end, time.Now()).Sub(start)) }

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
