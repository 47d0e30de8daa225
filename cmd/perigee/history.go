package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newHistory(t *clusterTarget) *cobra.Command {
	var q admin.HistoryQuery
	var since, until string
	c := &cobra.Command{
		Use:   "history [FUNCTION]",
		Short: "Show who changed what",
		Long: "History lists deploys, rollbacks, promotions and traffic splits, and changes to placement, secrets,\n" +
			"keys, nodes and regions, newest first. It shows the names of secrets, never their values. Changes are\n" +
			"kept for a year, also for removed functions, and are included in backups.\n\n" +
			"An operator key sees all changes. A deploy key sees the changes to the functions in its scope.\n\n" +
			"TIME is an age such as 90m or 7d, a date such as 2026-03-01, or a time such as \"2026-03-01 14:30\".\n" +
			"Dates and times are local, unless they have a zone.",
		Example: "  perigee history shop\n" +
			"  perigee history --since 7d --by ci\n" +
			"  perigee history --since 2026-03-01 --until 2026-04-01 --limit 0 --json",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) > 0 {
				if q.Function = args[0]; perigee.CheckLabel(q.Function) != nil {
					return usageError{perigee.CheckLabel(q.Function)}
				}
			}

			now := time.Now()
			if q.Since, err = parseTimeBound(since, now); err != nil {
				return usageErrorf("--since: %w", err)
			}
			if q.Until, err = parseTimeBound(until, now); err != nil {
				return usageErrorf("--until: %w", err)
			}
			if until != "" && !q.Since.Before(q.Until) {
				return usageErrorf("--since %s is not before --until %s", since, until)
			}
			if q.Limit < 0 {
				return usageErrorf("--limit %d: use a positive number, or 0 for all changes", q.Limit)
			}

			p, err := t.adminClient(cmd.Context())
			if err != nil {
				return err
			}
			h, err := p.History(cmd.Context(), q)
			if err != nil {
				return err
			}

			out := display.NewTable("TIME", "BY", "CHANGE")
			out.EmptyMessage = "no changes match: check the names with `perigee ls` and `perigee key ls`, or widen the period"
			for _, c := range h.Changes {
				out.AddRow(c.Time.Local().Format(secondLayout), c.Author(), c.Description())
			}
			if err = t.printTable(cmd, h, out); err == nil && h.More && !t.jsonOutput {
				fmt.Fprintln(cmd.ErrOrStderr(), "there are older changes: show all with --limit 0")
			}
			return err
		},
	}

	f := c.Flags()
	f.StringVar(&since, "since", "", "show only changes at or after this `TIME`")
	f.StringVar(&until, "until", "", "show only changes before this `TIME`")
	f.StringVar(&q.Key, "by", "", "show only changes by the `KEY` with this name or ID")
	f.IntVar(&q.Limit, "limit", 50, "show at most `N` changes; 0 shows all")
	return c
}
