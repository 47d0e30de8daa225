package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
)

func newLogs(t *clusterTarget) *cobra.Command {
	var q admin.LogsQuery
	var search searchFlags
	c := &cobra.Command{
		Use:   "logs FUNCTION",
		Short: "Show or search a function's logs from all nodes",
		Long: "Logs prints the latest matching lines of the last seven days, oldest first. They include log calls,\n" +
			"standard output, standard error and the causes of failed requests. The third column is the request\n" +
			"ID, which also appears in the Perigee-Receipt response header. To keep logs for longer, see\n" +
			"`perigee help log-shipping`.",
		Example: "  perigee logs hello --since 10m\n  perigee logs hello -f --node fra-1\n  perigee logs hello --host acme.example.com --text timeout",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if cmd.Flags().Changed("last") && (q.Last < 1 || q.Last > admin.MaxLastLines) {
				return usageErrorf("--last: expected 1 to %d lines", admin.MaxLastLines)
			}
			if cmd.Flags().Changed("id") {
				if search.Request, err = traffic.ParseID(search.Request); err != nil {
					return usageErrorf("--id: %v", err)
				}
			}
			if err := search.parse(time.Now()); err != nil {
				return err
			}
			if q.Follow && !search.Until.IsZero() {
				return usageErrorf("--follow cannot be combined with --until")
			}
			return printLogs(cmd, t, args[0], q, &search)
		},
	}

	f := c.Flags()
	f.BoolVarP(&q.Follow, "follow", "f", false, "stream new lines until interrupted")
	search.register(f, "lines", "")
	f.StringVar(&search.Request, "id", "", "show only lines of the request with this `ID`")
	f.StringVar((*string)(&q.Node), "node", "", "show only lines from the node with this `ID`")
	f.IntVarP(&q.Last, "last", "n", 0, "begin with the last `N` matching lines, up to 5000; by default 1000, or 5000 with --since")
	return c
}

func printLogs(cmd *cobra.Command, t *clusterTarget, function string, q admin.LogsQuery, search *searchFlags) error {
	ctx, notes := cmd.Context(), cmd.ErrOrStderr()
	p, err := t.clientForLogs(ctx, function)
	if err != nil {
		return err
	}
	if err := search.useClusterClock(ctx, p); err != nil {
		return err
	}

	q.Search = search.Search
	err = p.Logs(ctx, function, q, func(e admin.LogEvent) error {
		switch {
		case e.Line != nil:
			if err := search.checkAnswered(cmd.Flags().Changed("last")); err != nil {
				return err
			}
		case e.Kept != nil:
			search.note(notes, e.Node, e.Kept)
		case e.CaughtUp && !q.Follow && !t.jsonOutput:
			search.printOldest(notes, "logs")
		}
		return printLogEvent(cmd.OutOrStdout(), notes, &e, t.jsonOutput)
	})
	if q.Follow && ctx.Err() != nil {
		return nil // Ctrl-C is the normal way to stop following
	}
	return err
}

// clientForLogs is like clientInsideResidency, but prefers a node in the jurisdiction of the function's Durable Objects.
// Through another node, a notice takes the place of their output.
func (t *clusterTarget) clientForLogs(ctx context.Context, function string) (*admin.UserClient, error) {
	p, err := t.clientInsideResidency(ctx, function)
	if err != nil || !p.Remote() {
		return p, err
	}
	if fn, _, err := p.Function(ctx, function); err == nil && fn.LogRelay != "" {
		if inside, err := t.via(ctx, p, fn.LogRelay); err == nil {
			return inside, nil
		}
	}
	return p, nil
}

// printLogEvent writes log lines to out and notices about missing lines to notes. As JSON, both go to out.
func printLogEvent(out, notes io.Writer, e *admin.LogEvent, asJSON bool) (err error) {
	switch l := e.Line; {
	case asJSON:
		enc := json.NewEncoder(out)
		enc.SetEscapeHTML(false)
		err = enc.Encode(e)
	case l != nil:
		_, err = fmt.Fprintf(out, "%s %s %s %s %s\n", l.Time.Local().Format(milliLayout), l.Node+"/"+perigee.NodeID(l.Region), cmp.Or(l.Request, "-"), l.Level, l.Text)
	case e.Missed > 0 && e.Node != "":
		_, err = fmt.Fprintf(notes, "%s: %d lines were dropped: this reader was too slow\n", e.Node, e.Missed)
	case e.Missed > 0:
		_, err = fmt.Fprintln(notes, "older lines are not shown: use --until, --last or a filter")
	case e.Omitted != "":
		_, err = fmt.Fprintf(notes, "%s: %s\n", e.Node, e.Omitted)
	case e.Error != "":
		_, err = fmt.Fprintf(notes, "%s: logs unavailable: %s\n", e.Node, e.Error)
	}
	return err
}
