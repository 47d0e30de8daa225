package main

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	maxWorkflowDataBytes = 1 << 20
	workflowDataHelp     = "; @FILE reads a file and @- reads standard input"
)

func newWorkflowRun(t *clusterTarget) *cobra.Command {
	var id, data string
	c := &cobra.Command{
		Use:     "run FUNCTION WORKFLOW",
		Short:   "Start an instance",
		Long:    "Run returns once the instance is stored, and does not wait for its steps. It fails if the ID is in use.",
		Example: "  perigee workflow run shop order --id 1001 --data '{\"item\": \"tea\"}'",
		RunE: func(cmd *cobra.Command, args []string) error {
			params, err := readWorkflowData(cmd, data)
			if err := cmp.Or(err, rejectEmptyFlags(cmd, "id")); err != nil {
				return err
			}
			w, err := t.selectWorkflow(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}

			s, err := w.client.ControlWorkflow(cmd.Context(), w.function, w.name, cmp.Or(id, strings.ToLower(rand.Text())), "create", admin.WorkflowCommand{Params: params})
			if err != nil {
				return err
			}
			return t.printResult(cmd, s, "started the instance %s: `perigee workflow show %s %s %[1]s` has its steps\n", s.ID, w.function, w.name)
		},
	}
	c.Flags().StringVar(&id, "id", "", "`ID` of the instance (default: a random one)")
	c.Flags().StringVarP(&data, "data", "d", "", "the instance's parameters as `JSON`"+workflowDataHelp)
	return c
}

// readWorkflowData returns the JSON that the flag --data names, or nil without that flag.
func readWorkflowData(cmd *cobra.Command, data string) (json.RawMessage, error) {
	if !cmd.Flags().Changed("data") {
		return nil, nil
	}

	var source io.Reader = strings.NewReader(data)
	if data == "@-" {
		source = cmd.InOrStdin()
	} else if name, ok := strings.CutPrefix(data, "@"); ok {
		f, err := os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("read --data: %w", err)
		}
		defer f.Close()
		source = f
	}

	text, err := io.ReadAll(io.LimitReader(strict.NewTextReader(source), maxWorkflowDataBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read --data: %w", err)
	}
	if len(text) > maxWorkflowDataBytes {
		return nil, usageErrorf("--data is larger than 1 MiB: store it in a blob, and pass that blob's key")
	}
	var value json.RawMessage
	if err := json.Unmarshal(text, &value); err != nil {
		return nil, usageErrorf("--data is not valid JSON: %v", err)
	}
	return value, nil
}

// controlInstance sends a command to the instance in the arguments FUNCTION WORKFLOW ID. If the command has a warning, it
// asks first.
func (t *clusterTarget) controlInstance(cmd *cobra.Command, args []string, name string, command admin.WorkflowCommand, warning string) (admin.WorkflowSummary, error) {
	w, err := t.selectWorkflow(cmd.Context(), args[0], args[1])
	if err == nil && warning != "" {
		err = confirmOutage(cmd, warning)
	}
	if err != nil {
		return admin.WorkflowSummary{}, err
	}
	return w.client.ControlWorkflow(cmd.Context(), w.function, w.name, args[2], name, command)
}

func newWorkflowEvent(t *clusterTarget) *cobra.Command {
	var data string
	c := &cobra.Command{
		Use:     "event FUNCTION WORKFLOW ID TYPE",
		Short:   "Send an event to an instance",
		Long:    "The instance keeps the event until a step waits for its type.",
		Example: "  perigee workflow event shop order 1001 pickup --data '{\"courier\": \"Anna\"}'",
		RunE: func(cmd *cobra.Command, args []string) error {
			payload, err := readWorkflowData(cmd, data)
			if err != nil {
				return err
			}
			s, err := t.controlInstance(cmd, args, "event", admin.WorkflowCommand{Type: args[3], Payload: payload}, "")
			if err != nil {
				return err
			}
			return t.printResult(cmd, s, "sent an event of the type %s to the instance %s\n", args[3], s.ID)
		},
	}
	c.Flags().StringVarP(&data, "data", "d", "", "the event's payload as `JSON`"+workflowDataHelp)
	return c
}

func newWorkflowPause(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "pause FUNCTION WORKFLOW ID",
		Short:   "Keep an instance from starting further steps",
		Long:    "Steps that are running finish first. A paused instance keeps the events that it receives.",
		Example: "  perigee workflow pause shop order 1001",
		RunE: func(cmd *cobra.Command, args []string) error {
			switch s, err := t.controlInstance(cmd, args, "pause", admin.WorkflowCommand{}, ""); {
			case err != nil:
				return err
			case !s.Ended.IsZero():
				return errFinishedInstance(s)
			case s.Status == "waitingForPause":
				return t.printResult(cmd, s, "the instance %s pauses when its running steps have finished\n", s.ID)
			default:
				return t.printResult(cmd, s, "paused the instance %s\n", s.ID)
			}
		},
	}
}

func errFinishedInstance(s admin.WorkflowSummary) error {
	return fmt.Errorf("the instance %s has finished with the status %s: only `perigee workflow restart` runs it again", s.ID, s.Status)
}

func newWorkflowResume(t *clusterTarget) *cobra.Command {
	var restored bool
	c := &cobra.Command{
		Use:   "resume FUNCTION WORKFLOW {ID | --restored}",
		Short: "Continue a paused instance, or all that a restore has paused",
		Long: "A restored instance does not know which steps it has run since the backup, and runs them again. Terminate the\n" +
			"instances that must not do so before you resume the others. The list can lack instances that began just before\n" +
			"the backup. With --restored, those continue too, when they next wake.",
		Example: "  perigee workflow resume shop order 1001\n  perigee workflow resume shop order --restored",
		RunE: func(cmd *cobra.Command, args []string) error {
			if hasID := len(args) == 3; hasID == restored {
				return usageErrorf("give either an ID or --restored")
			}
			if restored {
				return t.resumeRestored(cmd, args[0], args[1])
			}

			s, err := t.controlInstance(cmd, args, "resume", admin.WorkflowCommand{}, "")
			if err != nil {
				return err
			}
			if !s.Ended.IsZero() {
				return errFinishedInstance(s)
			}
			return t.printResult(cmd, s, "resumed the instance %s\n", s.ID)
		},
	}
	c.Flags().BoolVar(&restored, "restored", false, "resume all instances that a restore has paused")
	return c
}

func (t *clusterTarget) resumeRestored(cmd *cobra.Command, function, workflow string) error {
	const concurrentResumes = 8
	w, err := t.selectWorkflow(cmd.Context(), function, workflow)
	if err != nil {
		return err
	}
	if err := w.client.ResumeUnlistedInstances(cmd.Context(), function, workflow); err != nil {
		return err
	}
	paused, err := w.list(cmd.Context(), "paused", pageFlags{})
	if err != nil {
		return err
	}
	restored := slices.DeleteFunc(paused.Instances, func(s admin.WorkflowSummary) bool { return !s.IsRestored() })

	show := display.NewProgress(cmd.ErrOrStderr())
	show.ShowPending("resuming %s", display.Plural(len(restored), "instance"))
	var resumed atomic.Int64
	var calls errgroup.Group
	calls.SetLimit(concurrentResumes)
	for _, s := range restored {
		calls.Go(func() error { // one failure must not keep the others paused
			_, err := w.client.ControlWorkflow(cmd.Context(), function, workflow, s.ID, "resume", admin.WorkflowCommand{})
			if err == nil {
				resumed.Add(1)
			}
			return err
		})
	}
	err = calls.Wait()
	show.ClearPending()
	if err != nil {
		return fmt.Errorf("resumed only %d of %d instances, so repeat the command: %w", resumed.Load(), len(restored), err)
	}
	return t.printResult(cmd, map[string]int{"resumed": len(restored)}, "resumed %s\n", display.Plural(len(restored), "instance"))
}

func newWorkflowTerminate(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "terminate FUNCTION WORKFLOW ID",
		Short: "End an instance",
		Long: "The instance starts no further steps, and runs no catch or finally block. The effects of its steps are not\n" +
			"undone. On a terminal, terminate asks for confirmation.",
		Example: "  perigee workflow terminate shop order 1001",
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := t.controlInstance(cmd, args, "terminate", admin.WorkflowCommand{}, "the instance "+args[2]+" will not run its remaining steps")
			if err != nil {
				return err
			}
			return t.printResult(cmd, s, "terminated the instance %s\n", s.ID)
		},
	}
}

func newWorkflowRestart(t *clusterTarget) *cobra.Command {
	var from admin.WorkflowStepRef
	c := &cobra.Command{
		Use:   "restart FUNCTION WORKFLOW ID",
		Short: "Run an instance again, from its start or from a step",
		Long: "Restart deletes the results of the steps that it repeats, and their effects happen again. It also deletes the\n" +
			"events that no step has taken yet. It works after the instance has finished too. On a terminal, restart asks\n" +
			"for confirmation.",
		Example: "  perigee workflow restart shop order 1001\n  perigee workflow restart shop order 1001 --from charge",
		RunE: func(cmd *cobra.Command, args []string) error {
			err, repeated := rejectEmptyFlags(cmd, "from"), "all its steps"
			var command admin.WorkflowCommand
			if from.Name == "" {
				err = cmp.Or(err, rejectFlags(cmd, "needs --from", "count", "type"))
			} else {
				command.From, repeated = &from, fmt.Sprintf("the step %q and all later ones", from.Name)
			}
			if err != nil {
				return err
			}
			if from.Count < 1 {
				return usageErrorf("--count must be at least 1")
			}

			w, err := t.selectWorkflow(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			instance, err := w.client.WorkflowInstance(cmd.Context(), w.function, w.name, args[2], -1)
			if err != nil {
				return err
			}

			warning := fmt.Sprintf("the instance %s will run %s again", args[2], repeated)
			if instance.Events > 0 {
				warning += fmt.Sprintf(", and lose %s that no step has taken yet", display.Plural(instance.Events, "waiting event"))
			}
			if err := confirmOutage(cmd, warning); err != nil {
				return err
			}

			s, err := w.client.ControlWorkflow(cmd.Context(), w.function, w.name, args[2], "restart", command)
			if err != nil {
				return err
			}
			return t.printResult(cmd, s, "restarted the instance %s\n", s.ID)
		},
	}
	c.Flags().StringVar(&from.Name, "from", "", "keep the results of the steps before the one with this `NAME`")
	c.Flags().IntVar(&from.Count, "count", 1, "with --from, select the `N`th step with that name")
	c.Flags().StringVar(&from.Type, "type", "do", "with --from, the step's `TYPE`: do, sleep or waitForEvent")
	return c
}

func newWorkflowRm(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "rm FUNCTION WORKFLOW ID",
		Short: "Delete an instance",
		Long: "Rm deletes the instance's parameters, results and events, and frees its ID. An unfinished instance ends\n" +
			"as with terminate. On a terminal, rm asks for confirmation.",
		Example: "  perigee workflow rm shop order 1001",
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := t.controlInstance(cmd, args, "delete", admin.WorkflowCommand{}, "deleting the instance "+args[2]+" cannot be undone")
			if err != nil {
				return err
			}
			return t.printResult(cmd, s, "deleted the instance %s\n", args[2])
		},
	}
}
