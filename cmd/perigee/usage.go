package main

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
)

func newUsage(t *clusterTarget) *cobra.Command {
	var month string
	var hours int
	c := &cobra.Command{
		Use:   "usage [FUNCTION]",
		Short: "Show the resource usage of functions",
		Long: "Usage shows all-time totals from all nodes, by function, revision, region and caller. The caller is\n" +
			"the region where the requests arrived, or \"fn:\" followed by the calling function. Totals survive\n" +
			"restarts. Nodes that do not respond are listed, and their usage is not included.\n\n" +
			"With --month or --hours, it shows that period by account, including usage on nodes that no longer\n" +
			"exist. Hourly records are kept on three nodes for 400 days.",
		Example: "  perigee usage\n" +
			"  perigee usage shop --hours 24\n" +
			"  perigee usage --month 2026-12",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			function := strings.Join(args, "")
			if month != "" || hours != 0 {
				return printPeriodUsage(t, cmd, p, function, month, hours)
			}

			u, err := p.Usage(cmd.Context(), function)
			if err != nil {
				return err
			}
			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), u)
			}
			return printUsage(cmd.OutOrStdout(), &u)
		}),
	}

	c.Flags().StringVar(&month, "month", "", "show this `MONTH` (UTC), like 2026-12")
	c.Flags().IntVar(&hours, "hours", 0, "show each of the last `N` hours, up to 744")
	return c
}

// printPeriodUsage prints the usage of a month or of each recent hour.
func printPeriodUsage(t *clusterTarget, cmd *cobra.Command, p *admin.UserClient, function, month string, hours int) error {
	if (month != "" && hours != 0) || hours < 0 || hours > 744 {
		return usageErrorf("use --month, or --hours with 1 to 744")
	}
	from, err := parseMonth(month)
	to := from.AddDate(0, 1, 0)
	if hours > 0 {
		to = time.Now().UTC().Truncate(time.Hour).Add(time.Hour)
		from = to.Add(-time.Duration(hours) * time.Hour)
	}
	if err != nil {
		return err
	}
	report, err := p.Hours(cmd.Context(), function, from, to, hours > 0)
	if err != nil {
		return err
	}
	out := display.NewTable("HOUR (UTC)", "ACCOUNT", "FUNCTION", "REVISION", "REGION", "CALLER", "REQUESTS", "ERRORS", "FUEL", "GIB-SECONDS", "IN", "OUT")
	out.EmptyMessage = "no usage in that period"
	number := func(n uint64) string { return strconv.FormatUint(n, 10) }
	for i := range report.Rows {
		r := &report.Rows[i]
		hour := "all"
		if !r.Hour.IsZero() {
			hour = r.Hour.Format("2006-01-02 15h")
		}
		out.AddRow(hour, cmp.Or(r.Account, "-"), cmp.Or(r.Function, "(other)"), cmp.Or(string(r.Revision), "-"), string(r.Region), cmp.Or(r.Caller, "-"),
			number(r.Requests), number(r.Errors), number(r.Fuel), formatGiBSeconds(r.PageMicros), display.Size(perigee.Bytes(r.BytesIn)), display.Size(perigee.Bytes(r.BytesOut)))
	}
	if err := t.printTable(cmd, report, out); err != nil {
		return err
	}
	return printMissingUsageNodes(cmd.ErrOrStderr(), report)
}

func printUsage(w io.Writer, u *admin.Usage) error {
	out := display.NewTable("FUNCTION", "REVISION", "REGION", "CALLER", "REQUESTS", "ERRORS", "FUEL", "GUEST TIME", "GIB-SECONDS", "IN", "OUT")
	out.EmptyMessage = "no usage yet"
	number := func(n uint64) string { return strconv.FormatUint(n, 10) }
	for i := range u.Rows {
		r := &u.Rows[i]
		name, rev, caller := r.Function, string(r.Revision), r.Caller
		switch {
		case r.Other:
			name, rev, caller = "(other)", "-", "-"
		case rev == "":
			rev, caller = "(older)", "-"
		}
		out.AddRow(name, rev, string(r.Region), caller, number(r.Requests), number(r.Errors), number(r.Fuel), formatGuestTime(r.Guest),
			formatGiBSeconds(r.PageMicros), display.Size(perigee.Bytes(r.BytesIn)), display.Size(perigee.Bytes(r.BytesOut)))
	}
	if len(u.Rows) > 1 {
		c := &u.Total
		out.AddRow("total", "", "", "", number(c.Requests), number(c.Errors), number(c.Fuel), formatGuestTime(c.Guest),
			formatGiBSeconds(c.PageMicros), display.Size(perigee.Bytes(c.BytesIn)), display.Size(perigee.Bytes(c.BytesOut)))
	}
	if err := out.Write(w); err != nil {
		return err
	}
	answered := 0
	var since time.Time
	for _, n := range u.Nodes {
		if n.Missing != "" {
			fmt.Fprintf(w, "missing: %s in %s: %s; its usage is not included in these totals\n", n.Node, n.Region, n.Missing)
			continue
		}
		answered++
		if since.IsZero() || n.Since.Before(since) {
			since = n.Since
		}
	}
	_, err := fmt.Fprintf(w, "counted by %s of %d since %s\n", display.Plural(answered, "node"), len(u.Nodes), since.Local().Format(secondLayout))
	return err
}

// formatGuestTime formats nanoseconds as a duration.
func formatGuestTime(ns uint64) string {
	return time.Duration(ns).Round(10 * time.Microsecond).String()
}

// formatGiBSeconds turns pages of 64 KiB times microseconds into GiB times seconds.
func formatGiBSeconds(pageMicros uint64) string {
	return strconv.FormatFloat(float64(pageMicros)/(16384*1e6), 'f', 6, 64)
}
