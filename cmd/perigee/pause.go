package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/ops/triggerset"
	"github.com/perigee-edge/perigee/node/admin"
)

// pauseResult is the JSON output of the commands that pause and resume.
type pauseResult struct {
	Function string          `json:"function"`
	Changed  bool            `json:"changed"`
	Pauses   []perigee.Pause `json:"pauses"` // all that are in effect afterwards
}

// pauseTriggers runs `cron pause` and `queue pause`, whose arguments are a function and an optional target.
func (t *clusterTarget) pauseTriggers(cmd *cobra.Command, kind string, args []string) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	p, fn, want, err := t.selectPause(ctx, kind, args)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(deployedTriggers(fn), func(t triggerset.Trigger) bool { return t.CoveredBy(want) }) {
		return errNoSuchTrigger(fn.Name, want)
	}

	// A repeated command keeps the author and the time of the first.
	pauses := fn.ActivePauses()
	existing := slices.IndexFunc(pauses, func(p perigee.Pause) bool { return p.Kind == kind && p.Target == want.Target })
	if existing < 0 {
		if _, err := p.Pause(ctx, fn.Name, kind, want.Target); err != nil {
			return err
		}
	}

	switch {
	case t.jsonOutput:
		return printPauseResult(cmd, p, fn.Name, existing < 0)
	case existing >= 0:
		fmt.Fprintf(out, "%s of %s: already %s\n", want.Subject(), fn.Name, describePause(&pauses[existing]))
	case kind == perigee.TriggerCron:
		fmt.Fprintf(out, "paused %s of %s; runs in progress continue\n", want.Subject(), fn.Name)
	default:
		fmt.Fprintf(out, "paused %s of %s; deliveries in progress continue\n", want.Subject(), fn.Name)
	}
	if kind == perigee.TriggerQueue {
		printPausedBacklog(ctx, out, p, fn.Name, want)
	}
	return nil
}

// resumeTriggers runs `cron resume` and `queue resume`. Without a target, it ends all pauses of the kind.
func (t *clusterTarget) resumeTriggers(cmd *cobra.Command, kind string, args []string) error {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	p, fn, want, err := t.selectPause(ctx, kind, args)
	if err != nil {
		return err
	}

	// The trigger of a pause may have been removed since, so only a command that ends none needs one.
	selected := slices.DeleteFunc(deployedTriggers(fn), func(t triggerset.Trigger) bool { return !t.CoveredBy(want) })
	var ending []perigee.Pause
	for _, pause := range fn.ActivePauses() {
		stopsSelected := slices.ContainsFunc(selected, func(t triggerset.Trigger) bool { return t.CoveredBy(pause) })
		if pause.Kind == kind && (want.Target == "" || want.Target == pause.Target) {
			ending = append(ending, pause)
		} else if stopsSelected {
			return fmt.Errorf("nothing was resumed, because %s paused %s of %s: end all pauses with `perigee %s resume %[3]s`, and pause again what should stay paused",
				pause.By(), pause.Subject(), fn.Name, kind)
		}
	}
	if len(ending) == 0 && len(selected) == 0 {
		return errNoSuchTrigger(fn.Name, want)
	}

	for _, pause := range ending {
		if _, err := p.Resume(ctx, fn.Name, kind, pause.Target); err != nil {
			return err
		}
		if !t.jsonOutput {
			fmt.Fprintf(out, "resumed %s of %s\n", pause.Subject(), fn.Name)
		}
	}
	if t.jsonOutput {
		return printPauseResult(cmd, p, fn.Name, len(ending) > 0)
	}
	if len(ending) == 0 {
		fmt.Fprintf(out, "%s of %s: not paused\n", want.Subject(), fn.Name)
	}
	return nil
}

// selectPause connects to the cluster, and returns the function and the pause that the arguments name.
func (t *clusterTarget) selectPause(ctx context.Context, kind string, args []string) (p *admin.UserClient, fn *admin.FunctionStatus, want perigee.Pause, err error) {
	want = perigee.Pause{Kind: kind, Target: strings.Join(strings.Fields(strings.Join(args[1:], "")), " ")}
	if len(args) > 1 && want.Target == "" { // an unset variable in a script must not select all triggers
		return nil, nil, want, usageErrorf("the second argument is empty: leave it out to select %s", want.Subject())
	}
	if p, err = t.signingClient(ctx); err != nil {
		return nil, nil, want, err
	}
	fn, _, err = p.Function(ctx, args[0])
	return p, fn, want, err
}

// deployedTriggers returns the triggers of the live revision, and of the one that serves until its rollout has succeeded.
func deployedTriggers(fn *admin.FunctionStatus) []triggerset.Trigger {
	triggers := triggerset.FromManifest(&fn.Live.Manifest)
	for _, rev := range fn.Kept {
		if fn.Rollout != nil && rev.ID == fn.Rollout.Before {
			triggers = append(triggers, triggerset.FromManifest(&rev.Manifest)...)
		}
	}
	return triggers
}

func errNoSuchTrigger(function string, want perigee.Pause) error {
	subject := strings.TrimPrefix(want.Subject(), "all ")
	return fmt.Errorf("%s has no %s: see `perigee %s ls %[1]s`", function, subject, want.Kind)
}

func printPauseResult(cmd *cobra.Command, p *admin.UserClient, function string, changed bool) error {
	fn, _, err := p.Function(cmd.Context(), function)
	if err != nil {
		return err
	}
	return printJSON(cmd.OutOrStdout(), pauseResult{function, changed, append([]perigee.Pause{}, fn.ActivePauses()...)})
}

// printPausedBacklog says what becomes of the messages in the queues that a pause selects.
func printPausedBacklog(ctx context.Context, out io.Writer, p *admin.UserClient, function string, pause perigee.Pause) {
	list, _ := p.Queues(ctx, function) // the pause holds even if the primary is down
	for _, s := range list {
		if s.Oldest != nil && (triggerset.Trigger{QueueName: s.Queue}).CoveredBy(pause) {
			fmt.Fprintf(out, "%s holds %s, the oldest for %s\n", s.Queue, display.Plural(s.Waiting, "message"), display.Age(*s.Oldest))
		}
	}
	fmt.Fprintln(out, "new messages are still accepted; none expires, so they use disk space until you resume or purge the queue")
}

func describePause(p *perigee.Pause) string {
	return fmt.Sprintf("paused by %s %s ago", p.By(), display.Age(p.At))
}
