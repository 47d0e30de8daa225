package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/trigger"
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
	if !slices.ContainsFunc(deployedTriggers(fn), func(t trigger.Trigger) bool { return t.CoveredBy(want) }) {
		return errNoSuchTrigger(fn.Name, want)
	}

	// A repeated command keeps the author and the time of the first.
	pauses := fn.ActivePauses()
	existing := slices.IndexFunc(pauses, func(p perigee.Pause) bool { return p.Kind == kind && p.Target == want.Target })
	if existing < 0 {
		ack, err := p.Pause(ctx, fn.Name, kind, want.Target)
		if err != nil {
			return err
		}
		warnOfUnsharedPause(ctx, cmd.ErrOrStderr(), p, ack)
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

	triggers := deployedTriggers(fn)
	beginning, ending, err := trigger.PlanResume(triggers, fn.ActivePauses(), want)
	if err != nil {
		return fmt.Errorf("nothing was resumed, because %w: end all pauses with `perigee %s resume %s`", err, kind, fn.Name)
	}
	if len(ending) == 0 && !slices.ContainsFunc(triggers, func(t trigger.Trigger) bool { return t.CoveredBy(want) }) {
		return errNoSuchTrigger(fn.Name, want)
	}

	// The narrower pauses come first, so that their triggers never run in between.
	for _, pause := range beginning {
		if _, err := p.Pause(ctx, fn.Name, kind, pause.Target); err != nil {
			return err
		}
	}
	for _, pause := range ending {
		if _, err := p.Resume(ctx, fn.Name, kind, pause.Target); err != nil {
			return err
		}
	}

	switch {
	case t.jsonOutput:
		return printPauseResult(cmd, p, fn.Name, len(ending) > 0)
	case len(ending) == 0:
		fmt.Fprintf(out, "%s of %s: not paused\n", want.Subject(), fn.Name)
	default:
		fmt.Fprintf(out, "resumed %s of %s\n", want.Subject(), fn.Name)
	}
	for _, pause := range beginning {
		fmt.Fprintf(out, "%s stays paused\n", pause.Subject())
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
func deployedTriggers(fn *admin.FunctionStatus) []trigger.Trigger {
	triggers := trigger.FromManifest(&fn.Live.Manifest)
	for _, rev := range fn.Kept {
		if fn.Rollout != nil && rev.ID == fn.Rollout.Before {
			triggers = append(triggers, trigger.FromManifest(&rev.Manifest)...)
		}
	}
	return triggers
}

// warnOfUnsharedPause warns if no other node has confirmed a pause. Beyond a partition, the triggers go on firing.
func warnOfUnsharedPause(ctx context.Context, w io.Writer, p *admin.UserClient, ack admin.Ack) {
	if len(ack.Stored) > 1 {
		return
	}
	if nodes, _ := p.Nodes(ctx); len(nodes) > 1 {
		fmt.Fprintf(w, "warning: only %s has the pause so far, and the other nodes obey it once they can reach that node: see `perigee status`\n", display.List(ack.Stored))
	}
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
	// The pause holds even if the primary is down, so the command does not wait long for it.
	ctx, cancel := context.WithTimeout(ctx, peercall.AskTime)
	defer cancel()
	list, _ := p.Queues(ctx, function)
	for _, s := range list {
		if s.Oldest != nil && (trigger.Trigger{QueueName: s.Queue}).CoveredBy(pause) {
			fmt.Fprintf(out, "%s holds %s, the oldest for %s\n", s.Queue, display.Plural(s.Waiting, "message"), display.Age(*s.Oldest))
		}
	}
	fmt.Fprintln(out, "new messages are still accepted; none expires, so they use disk space until you resume or purge the queue")
}

func describePause(p *perigee.Pause) string {
	return fmt.Sprintf("paused by %s %s ago", p.By(), display.Age(p.At))
}

// printPauses lists the pauses of a function, which are easily forgotten once the fix is deployed.
func printPauses(w io.Writer, fn *admin.FunctionStatus) {
	for _, p := range fn.ActivePauses() {
		fmt.Fprintf(w, "%s: %s; end the pause with `perigee %s resume`\n", p.Subject(), describePause(&p), p.Kind)
	}
}
