package main

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
)

func newWorkflow(t *clusterTarget) *cobra.Command {
	return newCommandGroup("workflow", "Inspect, start and control the instances of Workflows",
		newWorkflowLs(t), newWorkflowShow(t), newWorkflowRun(t), newWorkflowEvent(t),
		newWorkflowPause(t), newWorkflowResume(t), newWorkflowTerminate(t), newWorkflowRestart(t), newWorkflowRm(t))
}

// selectedWorkflow is a Workflow, with a node through which its data may pass.
type selectedWorkflow struct {
	client         *admin.UserClient
	function, name string
}

// declaredWorkflows returns the Workflows of a function's live revision, and a node that may handle its state.
func (t *clusterTarget) declaredWorkflows(ctx context.Context, function string) (*admin.UserClient, map[string]perigee.Workflow, error) {
	p, err := t.stateClient(ctx, function)
	if err != nil {
		return nil, nil, err
	}
	f, _, err := p.Function(ctx, function)
	if err != nil {
		return nil, nil, err
	}
	return p, f.Live.Manifest.Workflows, nil
}

// selectWorkflow leaves it to the node to refuse an unknown name.
func (t *clusterTarget) selectWorkflow(ctx context.Context, function, name string) (selectedWorkflow, error) {
	p, declared, err := t.declaredWorkflows(ctx, function)
	if err != nil {
		return selectedWorkflow{}, err
	}
	j, err := objectid.ParseJurisdiction(declared[name].Jurisdiction)
	if err == nil {
		p, err = t.withinJurisdiction(ctx, p, function, j)
	}
	return selectedWorkflow{p, function, name}, err
}

func (w selectedWorkflow) list(ctx context.Context, status string, pages pageFlags) (all admin.WorkflowPage, err error) {
	all.Instances = []admin.WorkflowSummary{}
	query := url.Values{"status": {status}}
	all.Next, err = pages.fetch(query, func() (int, string, error) {
		page, err := w.client.WorkflowInstances(ctx, w.function, w.name, query)
		all.Instances = append(all.Instances, page.Instances...)
		return len(page.Instances), page.Next, err
	})
	return all, err
}

func newWorkflowLs(t *clusterTarget) *cobra.Command {
	var pages pageFlags
	var status string
	c := &cobra.Command{
		Use:   "ls FUNCTION [WORKFLOW]",
		Short: "List a function's Workflows, or the instances of one",
		Long: "Instances are listed newest first, until their retention ends. The list can lag by a few seconds, and\n" +
			"shows a wait of under 10 seconds as running. For the exact status, use `perigee workflow show`.",
		Example: "  perigee workflow ls shop\n  perigee workflow ls shop order --status errored",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if err := rejectFlags(cmd, "needs a Workflow", "status", "after", "limit"); err != nil {
					return err
				}
				return t.listWorkflows(cmd, args[0])
			}

			w, err := t.selectWorkflow(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			all, err := w.list(cmd.Context(), status, pages)
			if err != nil {
				return err
			}

			out := display.NewTable("ID", "STATUS", "CREATED", "TIME", "DETAILS")
			out.EmptyMessage = "no matching instances"
			for _, s := range all.Instances {
				out.AddRow(s.ID, s.Status, s.Created.UTC().Format(time.RFC3339), display.Span(s.Created, s.Ended), instanceDetails(s))
			}
			return t.printPage(cmd, all, out, all.Next)
		},
	}
	pages.register(c, "CURSOR")
	c.Flags().StringVar(&status, "status", "", "list only the instances with this `STATUS`: "+display.List(admin.WorkflowStatuses))
	return c
}

// listedWorkflow is an element of the output of `perigee workflow ls FUNCTION --json`.
type listedWorkflow struct {
	Name  string `json:"name"`
	Class string `json:"class"`
	admin.WorkflowCounts
}

func (t *clusterTarget) listWorkflows(cmd *cobra.Command, function string) error {
	_, declared, err := t.declaredWorkflows(cmd.Context(), function)
	if err != nil {
		return err
	}

	list := []listedWorkflow{}
	out := display.NewTable("WORKFLOW", "CLASS", "RUNNING", "WAITING", "PAUSED", "COMPLETE", "ERRORED", "TERMINATED")
	out.EmptyMessage = function + " implements no Workflow"
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		if declared[name].Function != "" {
			continue
		}
		w, err := t.selectWorkflow(cmd.Context(), function, name)
		if err != nil {
			return err
		}
		counts, err := w.client.WorkflowCounts(cmd.Context(), function, name)
		if err != nil {
			return err
		}

		list = append(list, listedWorkflow{name, declared[name].Class, counts})
		n, row := counts.Counts, []string{name, declared[name].Class}
		for _, count := range []int{n["queued"] + n["running"] + n["waitingForPause"], n["waiting"], n["paused"], n["complete"], n["errored"], n["terminated"]} {
			row = append(row, strconv.Itoa(count))
		}
		out.AddRow(row...)
		if counts.Restored > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "note: a restore has paused %s of %s: %s\n", display.Plural(counts.Restored, "instance"), name, resumeAdvice(function, name))
		}
	}
	return t.printTable(cmd, list, out)
}

func resumeAdvice(function, workflow string) string {
	return fmt.Sprintf("they repeat any steps that the restored data lacks, so check them, and then run `perigee workflow resume %s %s --restored`", function, workflow)
}

// restoredWorkflowNotes returns a line for each Workflow whose instances a restore of a function's data has paused.
func restoredWorkflowNotes(m *perigee.Manifest) (text string) {
	for _, name := range slices.Sorted(maps.Keys(m.Workflows)) {
		if m.Workflows[name].Function == "" {
			text += fmt.Sprintf("%s: unfinished instances of the Workflow %s are paused: %s\n", m.Name, name, resumeAdvice(m.Name, name))
		}
	}
	return text
}
