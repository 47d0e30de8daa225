package main

import (
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

const (
	splitPollInterval = 500 * time.Millisecond
	splitLogInterval  = 30 * time.Second // between progress lines if standard error is not a terminal
)

func newSplit(t *clusterTarget) *cobra.Command {
	var flags splitFlags
	var wait time.Duration
	c := &cobra.Command{
		Use:   "split FUNCTION [PERCENT]",
		Short: "Show, watch or change a traffic split",
		Long: "Split shows how a function's clients are divided between the live revision and the candidate that\n" +
			"`perigee deploy --split` added, with the requests and errors of each. With PERCENT, it changes the\n" +
			"candidate's share. Clients that have the candidate keep it when the share rises.\n\n" +
			"The nodes roll the candidate back by themselves if it fails too often. To finish the split, run\n" +
			"`perigee promote FUNCTION`. To abort it, run `perigee rollback FUNCTION`.\n\n" +
			"The exit status is 1 if the candidate was rolled back. With --wait, it is also 1 if the split was aborted,\n" +
			"is not running at the end, or its candidate has served no requests.",
		Example: "  perigee split shop\n" +
			"  perigee split shop 50\n" +
			"  perigee split shop --wait 10m && perigee promote shop",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				if err := flags.percent.Set(args[1]); err != nil {
					return usageErrorf("PERCENT %q: %v", args[1], err)
				}
			}
			if wait < 0 {
				return usageErrorf("--wait %v: use a positive duration, like 10m", wait)
			}
			if flags.percent.given || flags.anyOptionGiven(cmd) {
				if err := changeSplit(t, cmd, args[0], &flags); err != nil {
					return err
				}
			}
			return showSplit(t, cmd, args[0], wait)
		},
	}
	flags.addOptions(c)
	c.Flags().DurationVar(&wait, "wait", 0, "watch the split for this `DURATION`, and fail as soon as it is rolled back")
	return c
}

// changeSplit applies the flags to a function's split, and waits until the node reports the change.
func changeSplit(t *clusterTarget, cmd *cobra.Command, name string, flags *splitFlags) error {
	if err := flags.check(cmd); err != nil {
		return err
	}
	ctx := cmd.Context()
	p, err := t.signingClient(ctx)
	if err != nil {
		return err
	}
	before, _, err := p.Function(ctx, name)
	if err != nil {
		return err
	}
	d, err := p.ChangeSplit(ctx, name, func(s *perigee.SplitSettings) { flags.apply(cmd, s) })
	if err != nil || !d.Changed {
		return err
	}
	_, err = remote.PollFunction(ctx, p, name, remote.RecordVisibilityTimeout, 50*time.Millisecond, func(s *admin.FunctionStatus) bool { return s.Head != before.Head })
	return err
}

// splitResult is the output of `perigee split --json`.
type splitResult struct {
	Function string             `json:"function"`
	Live     perigee.RevisionID `json:"live"`
	Split    *placement.Split   `json:"split"` // null if there is none
}

// showSplit prints a function's split, after watching it for the given time.
func showSplit(t *clusterTarget, cmd *cobra.Command, name string, wait time.Duration) error {
	p, err := t.adminClient(cmd.Context())
	if err != nil {
		return err
	}

	var watched perigee.RevisionID // the candidate when the command started
	var shownAt time.Time
	progress := display.NewProgress(cmd.ErrOrStderr())
	f, err := remote.PollFunction(cmd.Context(), p, name, wait, splitPollInterval, func(f *admin.FunctionStatus) bool {
		s := f.SplitStatus
		if s == nil || (watched != "" && s.Candidate != watched) {
			return true
		}
		watched = s.Candidate
		if wait > 0 && (progress.IsTerminal || time.Since(shownAt) >= splitLogInterval) {
			shownAt = time.Now()
			progress.ShowPending("watching revision %s: %d requests, %d errors", watched, s.Total.Candidate.Requests, s.Total.Candidate.Errors)
		}
		return s.State == placement.SplitRolledBack
	})
	progress.ClearPending()
	if err != nil {
		return err
	}

	s := f.SplitStatus
	switch w := cmd.OutOrStdout(); {
	case t.jsonOutput:
		err = printJSON(w, splitResult{name, f.Live.ID, s})
	case s == nil:
		fmt.Fprintf(w, "%s has no traffic split: revision %s serves all clients\n", name, f.Live.ID)
	default:
		err = printSplit(w, name, s)
	}

	switch {
	case err != nil || watched == f.Live.ID: // the candidate was promoted
		return err
	case watched != "" && (s == nil || s.Candidate != watched):
		return fmt.Errorf("%s: the split of revision %s was aborted or replaced: see `perigee show %s`", name, watched, name)
	case s != nil && s.State == placement.SplitRolledBack:
		return errSplitRolledBack(name, s)
	case wait > 0 && s == nil:
		return fmt.Errorf("%s has no split to watch: start one with `perigee deploy --split PERCENT%s`", name, suggest.EnvironmentFlag(f.Live.Manifest.Environment))
	case wait > 0 && !s.Running():
		return fmt.Errorf("%s: the split is still %s, so revision %s gets no traffic: see `perigee status`", name, s.State, s.Candidate)
	case wait > 0 && s.CountsHidden:
		return fmt.Errorf("%s: this key cannot see whether revision %s has served requests: use a key that may deploy the function", name, s.Candidate)
	case wait > 0 && s.Total.Candidate.Requests == 0:
		return fmt.Errorf("%s: revision %s has served no requests, so the split has not tested it: wait longer, or raise its share", name, s.Candidate)
	}
	return nil
}

func errSplitRolledBack(name string, s *placement.Split) error {
	return fmt.Errorf("%s: revision %s was rolled back: see `perigee logs %s`, then deploy a fix, or end the split with `perigee rollback %s`", name, s.Candidate, name, name)
}

// printSplit prints the state of a split and the counts of its two revisions.
func printSplit(w io.Writer, name string, s *placement.Split) error {
	fmt.Fprintf(w, "%s: %s\n", name, s.Text())
	if s.CountsHidden {
		fmt.Fprintln(w, "requests and errors are not shown, because this key does not cover the function")
		return nil
	}
	out := display.NewTable("REVISION", "ROLE", "REQUESTS", "ERRORS", "ERROR RATE", "RECENT RATE")
	row := func(id perigee.RevisionID, role string, total, recent perigee.RequestCounts) {
		out.AddRow(string(id), role, strconv.FormatUint(total.Requests, 10), strconv.FormatUint(total.Errors, 10), formatErrorRate(total), formatErrorRate(recent))
	}
	row(s.Live, "live", s.Total.Live, s.Recent.Live)
	row(s.Candidate, "candidate", s.Total.Candidate, s.Recent.Candidate)
	if err := out.Write(w); err != nil {
		return err
	}
	if s.State != placement.SplitRolledBack {
		printSplitRule(w, s)
		fmt.Fprintf(w, "try the candidate: perigee invoke %s --candidate, or send the header %s: %s\n", name, edgeproxy.HeaderRevision, s.Candidate)
	}
	return nil
}

// printSplitRule says how clients are identified and when the candidate is rolled back.
func printSplitRule(w io.Writer, s *placement.Split) {
	key := "IP address"
	if s.Key != "" {
		key = s.Key + ", or else by IP address"
	}
	fmt.Fprintf(w, "clients are identified by %s\n", key)
	if s.MaxErrors >= 100 {
		fmt.Fprintln(w, "errors do not roll the candidate back")
		return
	}
	fmt.Fprintf(w, "the candidate is rolled back if its error rate exceeds the live revision's by more than %v percentage points\n", s.MaxErrors)
}

func formatErrorRate(c perigee.RequestCounts) string {
	if c.Requests == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", c.ErrorPercent())
}
