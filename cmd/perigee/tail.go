package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
)

// tailFilterFlags select requests, so they cannot be combined with --id.
var tailFilterFlags = []string{"status", "method", "path", "region", "node", "min-duration", "last", "no-follow", "since", "until", "host", "text"}

// defaultLastRequests is the number of requests that --no-follow or a period prints without --last.
const defaultLastRequests = 100

func newTail(t *clusterTarget) *cobra.Command {
	var q admin.TailQuery
	var search searchFlags
	var id string
	var noFollow bool
	c := &cobra.Command{
		Use:   "tail [FUNCTION]",
		Short: "Stream or search requests from all nodes, or look one up by its ID",
		Long: "Tail prints a line for each request as it finishes, until you press Ctrl-C. A line has the time, the request\n" +
			"ID, the function and its revision, the entry and execution regions, the status, the duration, the method,\n" +
			"the host and the path. For a request that was refused or failed, it ends with the reason.\n\n" +
			"Nodes keep recent requests in memory, and slow or failed ones for seven days. --last and --since begin with\n" +
			"those requests, and --id explains one of them: where its time went, and what the function printed. The ID is\n" +
			"in the Perigee-Receipt response header.\n\n" +
			"You see only the functions that your key may deploy. With --json, each request is one line of JSON, and\n" +
			"notices go to standard error.",
		Example: "  perigee tail\n  perigee tail shop --status 5xx,429 --region syd\n  perigee tail shop --path '/api/*/orders' --min-duration 500ms\n" +
			"  perigee tail --status error --last 20 --no-follow\n  perigee tail --host acme.example.com --since 1d --until 8h\n" +
			"  perigee tail --id c41f0a9e7b2d5863",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				q.Function = args[0]
			}
			if cmd.Flags().Changed("id") {
				return lookUpRequest(cmd, t, q.Function, id)
			}

			if err := search.parse(time.Now()); err != nil {
				return err
			}
			q.Follow = !noFollow && search.until == ""
			if (!q.Follow || search.since != "") && !cmd.Flags().Changed("last") {
				q.Last = defaultLastRequests
			}
			return tailRequests(cmd, t, q, &search)
		},
	}

	f := c.Flags()
	f.StringSliceVar(&q.Status, "status", nil, "comma-separated `STATUSES`: codes like 404, classes like 5xx, refused, exception, or error for 5xx, refused, exception, broken off and abandoned together")
	f.StringSliceVar(&q.Method, "method", nil, "comma-separated HTTP `METHODS`")
	f.StringVar(&q.Path, "path", "", "path prefix, or a `PATTERN` for the whole path in which * matches any text")
	f.Var((*regionFlag)(&q.Region), "region", "show only requests that entered or ran in this `REGION`")
	f.StringVar((*string)(&q.Node), "node", "", "show only requests that entered at the node with this `ID`")
	f.DurationVar(&q.MinDuration, "min-duration", 0, "show only requests that took at least this `DURATION`, like 500ms")
	search.register(f, "requests", " in the path or the reason")
	f.IntVarP(&q.Last, "last", "n", 0, "begin with the last `N` matching requests, up to 1000")
	f.BoolVar(&noFollow, "no-follow", false, "print recent requests and exit; --last defaults to 100")
	f.StringVar(&id, "id", "", "explain the request with this `ID`")
	return c
}

// clientForRequests connects to a node that may relay the requests of a function, or to any node if function is "".
func clientForRequests(cmd *cobra.Command, t *clusterTarget, function string) (*admin.UserClient, error) {
	if function == "" {
		return t.adminClient(cmd.Context())
	}
	return t.clientForLogs(cmd.Context(), function)
}

func tailRequests(cmd *cobra.Command, t *clusterTarget, q admin.TailQuery, search *searchFlags) error {
	if _, err := traffic.NewFilter(q); err != nil {
		return usageErrorf("%v", err)
	}
	p, err := clientForRequests(cmd, t, q.Function)
	if err != nil {
		return err
	}
	if err := search.useClusterClock(cmd.Context(), p); err != nil {
		return err
	}
	q.Search = search.Search

	out, notes := cmd.OutOrStdout(), cmd.ErrOrStderr()
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	printed := 0
	err = p.Tail(cmd.Context(), q, func(e admin.TailEvent) (err error) {
		if err := search.checkAnswered(search.since != ""); err != nil && e.Request != nil {
			return err
		}
		if e.CaughtUp && q.Last > 0 {
			search.printOldest(notes, "failed and slow requests")
			if printed == q.Last && !cmd.Flags().Changed("last") {
				fmt.Fprintf(notes, "only the last %d requests are shown: use --until, --last or a filter\n", printed)
			}
		}

		switch {
		case e.Kept != nil:
			search.answered = true
			if q.Last > 0 {
				search.note(notes, e.Node, e.Kept)
			}
		case e.Request != nil && t.jsonOutput:
			printed++
			err = encoder.Encode(e.Request)
		case e.Request != nil:
			printed++
			_, err = fmt.Fprintln(out, formatRequestLine(e.Request))
		case e.CaughtUp && q.Follow:
			fmt.Fprintln(notes, "waiting for requests; press Ctrl-C to stop")
		case e.CaughtUp && printed == 0:
			fmt.Fprintln(notes, "no recent requests match")
		default:
			printTailNotice(notes, &e)
		}
		return err
	})
	if q.Follow && cmd.Context().Err() != nil {
		return nil // Ctrl-C is the normal way to stop following
	}
	return err
}

func printTailNotice(w io.Writer, e *admin.TailEvent) {
	switch {
	case e.Missed > 0:
		fmt.Fprintf(w, "%s: skipped %s because there are too many: add a filter\n", e.Node, display.Plural(int(e.Missed), "request"))
	case e.Error != "":
		fmt.Fprintf(w, "%s: requests unavailable: %s\n", e.Node, e.Error)
	case e.Omitted != "":
		fmt.Fprintf(w, "%s: %s\n", e.Node, e.Omitted)
	case e.Resumed:
		fmt.Fprintf(w, "%s: requests available again\n", e.Node)
	case len(e.Withheld) > 0:
		fmt.Fprintf(w, "not showing %s: node %s is outside the residency; run `perigee tail %s` with a context from `perigee login`, or on a node inside it\n",
			strings.Join(e.Withheld, ", "), e.Node, e.Withheld[0])
	}
}

// formatRequestLine describes a request in one line.
func formatRequestLine(r *admin.Request) string {
	function := cmp.Or(r.Function, "-")
	if r.Revision != "" {
		function += "@" + string(r.Revision)
	}
	return fmt.Sprintf("%s %s %s %s", r.Time.Local().Format(milliLayout), r.ID, function, display.RequestOutcome(r, true))
}

// requestReport is the output of `perigee tail --id`.
type requestReport struct {
	*admin.Request
	Events []*admin.Request `json:"events,omitempty"`
	Logs   []*admin.LogLine `json:"logs,omitempty"`
}

func lookUpRequest(cmd *cobra.Command, t *clusterTarget, function, id string) error {
	for _, name := range tailFilterFlags {
		if cmd.Flags().Changed(name) {
			return usageErrorf("--id selects one request, so it cannot be combined with --%s", name)
		}
	}
	id, err := traffic.ParseID(id)
	if err != nil {
		return usageErrorf("--id: %v", err)
	}

	ctx := cmd.Context()
	p, err := clientForRequests(cmd, t, function)
	if err != nil {
		return err
	}
	found, err := p.LookupRequest(ctx, id)
	if err == nil && found.Withheld != "" && p.Remote() {
		if p, err = t.via(ctx, p, found.Node); err == nil {
			found, err = p.LookupRequest(ctx, id)
		}
	}

	switch {
	case err != nil:
		return err
	case found.Withheld != "":
		return errors.New(found.Withheld)
	case found.Request == nil:
		for _, n := range found.Missing {
			printTailNotice(cmd.ErrOrStderr(), &admin.TailEvent{Node: n.Node, Error: n.Missing})
		}
		return fmt.Errorf("request %s was not found: nodes keep failed and slow requests for seven days and others only briefly, and your key must be allowed to deploy the function", id)
	case function != "" && found.Request.Function != function:
		return fmt.Errorf("request %s did not go to %s: run `perigee tail --id %[1]s` without the function", id, function)
	}

	report := requestReport{Request: found.Request, Events: found.Events}
	if report.Node != "" && !report.CacheHit {
		q := admin.LogsQuery{Node: report.Node, Last: admin.MaxLastLines}
		q.Request = id
		q.Since = report.Time.Add(-time.Minute) // the clocks of the two nodes may differ
		if slices.ContainsFunc(report.Events, func(e *admin.Request) bool { return e.Node != report.Node }) {
			q.Node = ""
		}
		err := p.Logs(ctx, report.Function, q, func(e admin.LogEvent) error {
			if e.Line != nil && e.Line.Request == id {
				report.Logs = append(report.Logs, e.Line)
			} else if e.Error != "" {
				return errors.New(e.Error)
			}
			return nil
		})
		if err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: logs unavailable: %v\n", report.Node, err)
		}
	}

	if t.jsonOutput {
		return printJSON(cmd.OutOrStdout(), report)
	}
	return report.write(cmd.OutOrStdout())
}

func (r *requestReport) write(w io.Writer) error {
	out := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	row := func(name, value string) {
		if value != "" {
			fmt.Fprintf(out, "%s\t%s\n", name, value)
		}
	}
	place := func(id perigee.NodeID, region perigee.Region) string { return fmt.Sprintf("%s in %s", id, region) }
	row("request", r.Method+" "+r.Host+r.Path)
	row("id", r.ID)
	row("time", r.Time.Local().Format(milliLayout))
	row("status", strings.TrimSpace(fmt.Sprintf("%d %s", r.Status, http.StatusText(r.Status))))
	row("duration", fmt.Sprintf("%.1fms", r.Millis))
	row("function", r.Function)
	row("revision", string(r.Revision))
	row("entered at", place(r.EntryNode, r.Entry))
	if r.Node != "" && !r.CacheHit {
		row("ran on", fmt.Sprintf("%s (%s)", place(r.Node, r.Region), r.Placement))
	}
	row("notes", strings.Join(display.RequestNotes(r.Request), ", "))
	if r.Refused {
		row("refused", r.Reason)
	} else {
		row("failed", r.Reason)
	}
	row("rule", r.Rule)
	row("next step", r.Hint)
	for _, e := range r.Events {
		row("object", fmt.Sprintf("%s on %s: %s", e.Path, e.Node, e.Reason))
	}
	for _, p := range display.Parts(r.Parts) {
		row("spent", fmt.Sprintf("%7.1fms %3.0f%%  %s", p.Millis, 100*p.Share, p.Label))
	}
	for _, line := range r.Logs {
		row("log", line.Level+" "+line.Text)
	}
	return out.Flush()
}
