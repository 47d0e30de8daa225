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
)

func newLogs(t *clusterTarget) *cobra.Command {
	var q admin.LogsQuery
	var since, on string
	c := &cobra.Command{
		Use:   "logs FUNCTION",
		Short: "Show a function's logs from all nodes",
		Long: "Logs prints the recent lines that the nodes keep in memory, oldest first. They include log calls,\n" +
			"standard output, standard error and the causes of failed requests. The third column is the request\n" +
			"ID, which also appears in the Perigee-Receipt response header. To keep logs for longer, see\n" +
			"`perigee help log-shipping`.",
		Example: "  perigee logs hello --since 10m\n  perigee logs hello -f --node fra-1",
		RunE: func(cmd *cobra.Command, args []string) error {
			now := time.Now()
			start, err := parseTimeBound(since, now)
			if err != nil {
				return usageErrorf("--since: %w", err)
			}

			p, err := t.clientForLogs(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			if since != "" && !start.Equal(now) { // an age of zero means all lines
				s, err := p.Status(cmd.Context()) // use the cluster's clock, which may differ from ours
				if err != nil {
					return err
				}
				q.Since, _ = parseTimeBound(since, s.Now.Time().Local()) // the text is valid
			}

			q.Node = perigee.NodeID(on)
			err = p.Logs(cmd.Context(), args[0], q, func(e admin.LogEvent) error {
				return printLogEvent(cmd.OutOrStdout(), cmd.ErrOrStderr(), &e, t.jsonOutput)
			})
			if q.Follow && cmd.Context().Err() != nil {
				return nil // Ctrl-C is the normal way to stop following
			}
			return err
		},
	}

	f := c.Flags()
	f.BoolVarP(&q.Follow, "follow", "f", false, "stream new lines until interrupted")
	f.StringVar(&since, "since", "", "show only lines at or after this `TIME`, or of this age, like 10m")
	f.StringVar(&on, "node", "", "show only lines from the node with this `ID`")
	return c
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
		_, err = fmt.Fprintf(notes, "%d older lines are not shown: use --since or --node\n", e.Missed)
	case e.Omitted != "":
		_, err = fmt.Fprintf(notes, "%s: %s\n", e.Node, e.Omitted)
	case e.Error != "":
		_, err = fmt.Fprintf(notes, "%s: logs unavailable: %s\n", e.Node, e.Error)
	}
	return err
}
