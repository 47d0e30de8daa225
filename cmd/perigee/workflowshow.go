package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newWorkflowShow(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "show FUNCTION WORKFLOW ID",
		Short: "Show an instance, and each step with its attempts, time and error",
		Long: "Below a step are the failures among its last ten attempts. Results are shown as JSON, and shortened. --json\n" +
			"has up to 1 KiB of each step's result, and 16 KiB of the instance's parameters and output.",
		Example: "  perigee workflow show shop order 1001",
		RunE: func(cmd *cobra.Command, args []string) error {
			w, err := t.selectWorkflow(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			instance, err := w.withAllSteps(cmd.Context(), args[2])
			if err != nil {
				return err
			}

			if !t.jsonOutput {
				printInstance(cmd.OutOrStdout(), instance)
			}
			return t.printTable(cmd, instance, stepTable(instance))
		},
	}
}

func (w selectedWorkflow) withAllSteps(ctx context.Context, id string) (admin.WorkflowInstance, error) {
	all, err := w.client.WorkflowInstance(ctx, w.function, w.name, id, 0)
	for page := all; err == nil && len(page.Steps) > 0 && len(all.Steps) < all.StepCount; {
		page, err = w.client.WorkflowInstance(ctx, w.function, w.name, id, len(all.Steps))
		all.Steps = append(all.Steps, page.Steps...)
	}
	return all, err
}

func printInstance(w io.Writer, instance admin.WorkflowInstance) {
	events := ""
	if instance.Events > 0 {
		events = fmt.Sprint(instance.Events, " waiting")
	}

	for _, field := range [][2]string{
		{"id", instance.ID},
		{"status", instance.Status},
		{"details", instanceDetails(instance.WorkflowSummary)},
		{"created", instance.Created.UTC().Format(time.RFC3339)},
		{"time", display.Span(instance.Began(), instance.Ended)},
		{"events", events},
		{"params", printableText(instance.Params)},
		{"output", printableText(instance.Output)},
	} {
		if field[1] != "" {
			fmt.Fprintf(w, "%-9s %s\n", field[0]+":", field[1])
		}
	}
	fmt.Fprintln(w)
}

func stepTable(instance admin.WorkflowInstance) *display.Table {
	out := display.NewTable("STEP", "TYPE", "STATUS", "ATTEMPTS", "START", "TIME", "DETAILS")
	out.EmptyMessage = "no step has started"
	for _, s := range instance.Steps {
		attempts := "-"
		if s.Type == "do" {
			attempts = strconv.Itoa(s.AttemptCount)
		}
		// A step that was running when its instance ended has no end of its own.
		ended := cmp.Or(s.Ended, instance.Ended)
		out.AddRow(printableText(s.Label()), s.Type, s.Status, attempts, "+"+display.Span(instance.Began(), s.Started), display.Span(s.Started, ended), stepDetails(s))

		for _, a := range s.Attempts {
			if a.Error != nil && (s.AttemptCount > 1 || s.Error == nil) {
				out.AddRow(fmt.Sprint("  attempt ", a.Number), "", "errored", "", "+"+display.Span(instance.Began(), a.Started), display.Span(a.Started, a.Ended), formatException(a.Error))
			}
		}
	}
	return out
}

// instanceDetails says why an instance is not running, or returns "".
func instanceDetails(s admin.WorkflowSummary) string {
	switch {
	case s.Error != nil:
		return formatException(s.Error)
	case s.IsRestored():
		return "paused by a restore"
	case s.Status == "waiting" && !s.Wakes.IsZero():
		return "until " + s.Wakes.UTC().Format(time.RFC3339)
	}
	return ""
}

func stepDetails(s admin.WorkflowStep) (text string) {
	const maxResultLength = 60
	wakes := s.Wakes.UTC().Format(time.RFC3339)
	switch result := []rune(s.Output); {
	case s.Status == "waiting" && s.Wakes.IsZero():
		text = "to start"
	case s.Status == "waiting" && s.Type == "do":
		text = "next attempt at " + wakes
	case s.Status == "waiting" && s.EventType != "":
		text = fmt.Sprintf("for an event of the type %q until %s", s.EventType, wakes)
	case s.Status == "waiting":
		text = "until " + wakes
	case s.Error != nil:
		text = formatException(s.Error)
	case len(result) > maxResultLength:
		text = printableText(string(result[:maxResultLength]) + "…")
	default:
		text = printableText(s.Output)
	}

	if s.Interruptions > 0 {
		text += " (" + display.Plural(s.Interruptions, "interruption") + ")"
	}
	return text
}

func formatException(e *admin.WorkflowError) string { return printableText(e.String()) }
