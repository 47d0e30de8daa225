package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func newExplain(t *clusterTarget) *cobra.Command {
	return newCommandGroup("explain", "Explain placement and routing decisions", newExplainPlacement(t), newExplainRoute(t))
}

func newExplainPlacement(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "placement FUNCTION",
		Short: "Explain why each node does or does not host a function",
		Long: "For a function with state, the output also names the primary and the other replicas, the guarantee that\n" +
			"holds for writes, and their latency. For a function that makes calls, it shows each route's round trips,\n" +
			"the region where the route runs, the time that this saves, and what a hard rule costs. Hints say when\n" +
			"distant replicas, distant gateways or interpreted JavaScript cost time, and what would help.",
		Example: "  perigee explain placement shop",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			s, _, err := p.Function(cmd.Context(), args[0])
			if err != nil {
				return err
			}

			var primary *admin.StatePrimary
			var primaryErr error // the placement is worth printing without it
			if s.Live.Manifest.KeepsState() {
				var all admin.State
				all, primaryErr = p.State(cmd.Context(), s.Name)
				if h, ok := all.Primaries[s.Name]; ok {
					primary = &h
				}
			}
			routes, hints := measuredRoutes(cmd.Context(), p, s), shapeHints(cmd.Context(), p, s.Name)
			computing := computeHint(cmd.Context(), p, s.Live)

			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), struct {
					*admin.FunctionStatus
					State   *admin.StatePrimary `json:"state,omitempty"`
					Routing *admin.Routes       `json:"routing,omitempty"`
					Hints   []admin.Problem     `json:"hints,omitempty"`
					Compute string              `json:"compute_hint,omitempty"`
				}{s, primary, routes, hints, computing})
			}

			if err := explainPlacement(cmd, s, routes); err != nil {
				return err
			}
			for _, name := range slices.Sorted(maps.Keys(s.Live.Manifest.State)) {
				if s.Live.Manifest.State[name].Store == perigee.StoreNATS {
					fmt.Fprintf(cmd.OutOrStdout(), "\nBucket %s is in the operator's NATS cluster, where these rules do not apply.\n", name)
				}
			}
			if s.Live.Manifest.KeepsState() && primaryErr == nil {
				explainState(cmd.OutOrStdout(), s.Name, primary)
			}

			printHints(cmd.OutOrStdout(), hints)
			if computing != "" {
				fmt.Fprintf(cmd.OutOrStdout(), "hint: %s\n", computing)
			}

			if primaryErr != nil && p.Key != nil && checkKeyScope(cmd.Context(), p, &perigee.Manifest{Name: s.Name}) != nil {
				fmt.Fprintf(cmd.OutOrStdout(), "\nThe state is not shown: %v\n", primaryErr)
				return nil
			}
			return primaryErr
		}),
	}
}

// explainState prints which nodes store a function's state, why, and with which guarantee. h is nil if it has no primary yet.
func explainState(w io.Writer, function string, h *admin.StatePrimary) {
	fmt.Fprintln(w)
	if h == nil {
		fmt.Fprintln(w, "Its state has no primary yet: `perigee status` shows the next step, or deploy it again.")
		return
	}
	switch r := h.Replication; {
	case r != nil && r.Primary != "":
		printReplication(w, function, r)
		fmt.Fprintf(w, "  %s\n", replicaChoices[r.Guarantee])
		explainPrimaryChoice(w, function, *h)
	case h.Trouble != "":
	case h.Standby == "":
		fmt.Fprintf(w, "state: only on %s\n", h.Node)
	default:
		fmt.Fprintf(w, "state: primary %s, standby %s\n", h.Node, h.Standby)
	}
	for _, problem := range stateProblems(*h) {
		fmt.Fprintf(w, "warning: %s\n", problem)
	}
}

// replicaChoices explains how the nodes are chosen under each guarantee.
var replicaChoices = map[perigee.Guarantee]string{
	perigee.GuaranteeMajority: "The replicas are the nearest allowed nodes that satisfy survive.",
	perigee.GuaranteeStandby:  "Only two allowed nodes are available.",
	perigee.GuaranteeAsync:    "Replication is asynchronous. For automatic failover on three nodes, set replication = \"sync\" in the manifest.",
	perigee.GuaranteeSingle:   "No other allowed node has a copy. Join one, or allow more nodes in [placement].",
}

func explainPlacement(cmd *cobra.Command, s *admin.FunctionStatus, routes *admin.Routes) error {
	w := cmd.OutOrStdout()
	rules := formatPolicy(s.Policy())
	if len(rules) == 0 {
		rules = []string{"no [placement]: two replicas, on any nodes"}
	}
	rules = append(rules, describeRuntime(&s.Live.Manifest)...)
	fmt.Fprintf(w, "%s, revision %s, %s\n  %s\n\n", s.Name, s.Live.ID, s.Live.Size, strings.Join(rules, "\n  "))

	is := map[perigee.NodeID]perigee.Warmth{}
	for _, h := range s.Replicas {
		is[h.Node] = h.Warmth
	}

	out := display.NewTable("NODE", "REGION", "PLANNED", "ACTUAL", "REASON")
	for _, v := range s.Plan.Verdicts {
		plan := "-"
		switch {
		case v.Warm:
			plan = "warm"
		case v.Chosen:
			plan = "stored"
		}
		now := "-"
		if is[v.Node] > perigee.Absent {
			now = formatReplicaState(is[v.Node])
		}
		out.AddRow(string(v.Node), string(v.Region), plan, now, v.Text())
	}
	if err := out.Write(w); err != nil {
		return err
	}

	if s.NoAdvanceReplica != "" {
		fmt.Fprintf(w, "\nNo advance replica: %s.\n", s.NoAdvanceReplica)
	}
	if s.Calls != nil {
		fmt.Fprintf(w, "\nCalled %s.\n", formatRequestRates(s.Calls))
	}
	for _, o := range s.Offers[:min(len(s.Offers), 3)] {
		fmt.Fprintf(w, "One more replica, %s in %s, would save callers %d ms of total latency per second; autoscaling "+
			"adds one at %d ms or more, or for repeated requests to a small function.\n", o.Node, o.Region, o.Gain, placement.EnterGain)
	}
	if err := explainRoutes(w, routes); err != nil {
		return err
	}

	for _, u := range s.Plan.Unsatisfied {
		fmt.Fprintf(w, "\nmissing: %s\n", u)
	}
	for _, u := range s.Plan.Relaxed {
		fmt.Fprintf(w, "\nrelaxed: %s\n", u)
	}
	fmt.Fprintf(w, "\nTo change it: perigee placement set %s, or [placement] in perigee.toml and deploy\n", s.Name)
	return nil
}

// formatRequestRates formats request rates, for example "3.2 times a second from syd, 0.5 from fra".
func formatRequestRates(c *placement.Calls) string {
	regions := slices.SortedFunc(maps.Keys(c.Rates), func(a, b perigee.Region) int {
		return cmp.Or(cmp.Compare(c.Rates[b], c.Rates[a]), cmp.Compare(a, b))
	})
	var out []string
	for _, r := range regions {
		times := ""
		if len(out) == 0 {
			times = " times a second"
		}
		out = append(out, fmt.Sprintf("%.2f%s from %s", c.Rates[r], times, r))
	}
	if len(out) == 0 {
		out = append(out, "by no clients at the moment")
	}
	return strings.Join(out, ", ") + fmt.Sprintf("; %.1f concurrent requests", c.Busy)
}

func newExplainRoute(t *clusterTarget) *cobra.Command {
	var from, at, prefer, force, method string
	c := &cobra.Command{
		Use:   "route URL|FUNCTION",
		Short: "Explain which node would serve a request",
		Long: "Route asks the client's gateway how it would route a request now. The gateway uses the same rules\n" +
			"and latency measurements as for a real request, but does not invoke the function.\n\n" +
			"A function's name stands for its first route.",
		Example: "  perigee explain route https://hello.example.com/ --from syd\n  perigee explain route hello.example.com --from 203.0.113.7\n  perigee explain route hello",
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			url, err := routeURL(cmd.Context(), p, args[0])
			if err != nil {
				return err
			}
			if method != "" {
				url = strings.ToUpper(method) + " " + url
			}
			e, err := p.ExplainRoute(cmd.Context(), url, from, at, prefer, force)
			if err != nil {
				return err
			}
			if t.jsonOutput {
				return printJSON(cmd.OutOrStdout(), e)
			}
			return explainRoute(cmd, &e)
		}),
	}
	f := c.Flags()
	f.StringVar(&from, "from", "", "client `LOCATION`: a region, a city, an IP address or node:ID (default: the connected node's region)")
	f.StringVar(&at, "at", "", "gateway `NODE` that the client connects to (default: the nearest)")
	f.StringVar(&method, "method", "", "HTTP `METHOD` of the request (default GET)")
	f.StringVar(&prefer, "prefer", "", "simulate a client that prefers this `REGION`")
	f.StringVar(&force, "force", "", "simulate a client that forces this `REGION`")
	return c
}

// routeURL returns the first route of the function with this name. Any other argument is returned as it is.
func routeURL(ctx context.Context, p *admin.UserClient, arg string) (string, error) {
	if perigee.CheckLabel(arg) != nil {
		return arg, nil
	}
	s, _, err := p.Function(ctx, arg)
	switch {
	case errors.Is(err, admin.ErrNotFound):
		return arg, nil // it may be a host name without dots
	case err != nil:
		return "", err
	case len(s.URLs) == 0:
		return "", fmt.Errorf("%s has no route: see `perigee show %[1]s`", arg)
	}
	return strings.Replace(s.URLs[0], "//*", "//"+manifest.SampleLabel, 1), nil
}

func explainRoute(cmd *cobra.Command, e *admin.RouteExplanation) error {
	w := cmd.OutOrStdout()
	away := ""
	if e.Client != entryGatewayRegion(e) {
		away = fmt.Sprintf(", about %s away", display.MillisRounded(time.Duration(e.Away)))
	}
	if p := e.Passed; p != nil {
		fmt.Fprintf(w, "A client in %s reaches %s in %s%s.\n", e.Client, p.Node, p.Region, away)
		fmt.Fprintf(w, "Its connection is passed through, still encrypted, to %s in %s: %s excludes %s.\n", e.Entry, e.Region, p.Rule, p.Node)
	} else {
		fmt.Fprintf(w, "A client in %s reaches %s in %s%s.\n", e.Client, e.Entry, e.Region, away)
	}

	if e.Nearer != nil {
		fmt.Fprint(w, formatNearerGateway(e.Nearer))
	}
	if s := e.Split; s != nil {
		fmt.Fprintf(w, "Traffic split: %s.\n", s.Text())
	}

	if r := e.Refusal; r != nil {
		fmt.Fprintf(w, "%s responds with %d: %s\n", e.Function, r.Status, r.Detail)
	} else if best := e.Candidates[0]; best.Reason == edgeproxy.ReasonCached {
		fmt.Fprintf(w, "%s does not run: %s in %s has the response in its cache (%s).\n", e.Function, best.Node, best.Region, best.Reason)
	} else if best.Reason == manifest.RedirectReason {
		fmt.Fprintf(w, "%s does not run: %s in %s answers the request itself (%s).\n", e.Function, best.Node, best.Region, best.Reason)
	} else {
		fmt.Fprintf(w, "%s runs on %s in %s: %s (%s).\n\n", e.Function, best.Node, best.Region, best.Reason.Text(), best.Reason)
		out := display.NewTable("NODE", "REGION", "STATE", "NETWORK", "EXECUTION", "QUEUE", "COLD START", "TOTAL", "SHARE", "REASON")
		for _, c := range e.Candidates {
			is, chance := "cold", "-"
			if c.Warm {
				is = "warm"
			}
			if c.Score.Chance > 0 {
				chance = fmt.Sprintf("%.0f%%", 100*c.Score.Chance)
			}
			s := c.Score
			out.AddRow(string(c.Node), string(c.Region), is, display.MillisRounded(s.Way+s.Target), display.MillisRounded(s.Service), display.MillisRounded(s.Wait), display.MillisRounded(s.Start), display.MillisRounded(s.Total), chance, string(c.Reason))
		}
		if err := out.Write(w); err != nil {
			return err
		}

		if best.Reason == placement.ReasonNearData {
			fmt.Fprintf(w, "\nNETWORK includes the route's round trips to its data. To see them: perigee explain placement %s\n", e.Function)
		}
		if m := e.Result; m != nil {
			fmt.Fprintf(w, "\nThe table shows predictions. Measured in %s: %s, the median of the last %d.\n", m.Runs, display.MillisRounded(m.Median), m.Requests)
		}
		for _, x := range e.Ejected {
			fmt.Fprintf(w, "\n%s is ejected: %s.\nIt gets only probes until it recovers. To find the cause: perigee logs %s --node %[1]s\n", x.Node, x.Cause, x.Function)
		}
	}

	if len(e.Notes) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(e.Notes, "\n"))
	}
	if len(e.Others) > 0 {
		fmt.Fprintln(w, "\nNot considered:")
		out := &display.Table{}
		for _, o := range e.Others {
			out.AddRow("  "+string(o.Node), string(o.Region), o.Text())
		}
		if err := out.Write(w); err != nil {
			return err
		}
	}

	if len(e.Changes) > 0 {
		fmt.Fprintln(w, "\nTo change the result:")
		for _, c := range e.Changes {
			fmt.Fprintln(w, "  "+c)
		}
	}
	return nil
}

// formatNearerGateway describes how the client is directed to a nearer gateway. It returns "" if there is none.
func formatNearerGateway(n *perigee.NearerGateway) string {
	if n.Node == "" {
		return ""
	}
	var s strings.Builder
	fmt.Fprintf(&s, "%s in %s is much nearer to the client: %s instead of %s.\n", n.Node, n.Region, display.MillisRounded(time.Duration(n.There)), display.MillisRounded(time.Duration(n.Here)))
	if n.AltSvc != "" {
		fmt.Fprintf(&s, "  It is advertised to browsers (Alt-Svc: %s).\n", n.AltSvc)
	}
	if n.Location != "" {
		fmt.Fprintf(&s, "  API clients without credentials are redirected: 307 to %s\n", n.Location)
	} else {
		fmt.Fprintf(&s, "  Clients are not redirected: %s.\n", n.Not)
	}
	return s.String()
}

func newWhatIf(t *clusterTarget) *cobra.Command {
	var ask admin.WhatIf
	var add []string
	var rate, spec string
	c := &cobra.Command{
		Use:   "what-if",
		Short: "Simulate an outage, new nodes, more traffic or a manifest change",
		Long: "What-if runs the cluster's placement and routing logic on a copy of its current state and reports\n" +
			"which functions would move. It changes nothing. The exit status is 1 if a placement rule could not\n" +
			"be satisfied, requests would be rejected or nodes would be overloaded.",
		Example: "  perigee what-if --lose fra --rate 2x\n  perigee what-if --add syd=2\n  perigee what-if --spec ./hello --lose ams",
		PreRunE: func(*cobra.Command, []string) error { return parseWhatIfFlags(&ask, add, rate) },
		RunE: withClient(t.adminClient, func(cmd *cobra.Command, _ []string, p *admin.UserClient) error {
			if spec != "" {
				var err error
				if ask.Manifest, err = loadCheckedManifest(cmd.Context(), p, spec, t.projectOptions(""), cmd.ErrOrStderr()); err != nil {
					return err
				}
			}

			o, err := p.WhatIf(cmd.Context(), ask)
			if err != nil {
				return err
			}
			if t.jsonOutput {
				err = printJSON(cmd.OutOrStdout(), o)
			} else {
				err = printWhatIfOutcome(cmd, &o)
			}
			if err == nil && hasProblems(&o) {
				return errAlreadyPrinted
			}
			return err
		}),
	}

	f := c.Flags()
	f.StringArrayVar(&ask.Lose, "lose", nil, "remove the nodes in a `PLACE`: a region, a group, node:ID or label:KEY=VALUE (repeatable)")
	f.StringArrayVar(&add, "add", nil, "add nodes, given as `REGION=NUMBER` (repeatable)")
	f.StringVar(&rate, "rate", "", "multiply the current request rate by this `FACTOR`, like 2x")
	f.StringVar(&spec, "spec", "", "simulate deploying the manifest in this `DIR`")
	return c
}

func parseWhatIfFlags(ask *admin.WhatIf, add []string, rate string) error {
	if rate != "" {
		if n, err := fmt.Sscanf(strings.TrimSuffix(rate, "x"), "%g", &ask.Rate); n != 1 || err != nil || ask.Rate <= 0 {
			return usageErrorf("--rate %q: use a factor like 2x or 0.5x", rate)
		}
	}
	for _, s := range add {
		region, number, ok := strings.Cut(s, "=")
		a := placement.Added{Region: perigee.Region(region), Nodes: 1}
		if ok {
			if n, err := fmt.Sscanf(number, "%d", &a.Nodes); n != 1 || err != nil || a.Nodes < 1 {
				return usageErrorf("--add %q: use REGION or REGION=NUMBER, like syd=2", s)
			}
		}
		ask.Add = append(ask.Add, a)
	}
	return nil
}

// hasProblems reports whether the outcome has unsatisfied rules, rejected requests or overloaded nodes.
func hasProblems(o *placement.Outcome) bool {
	for _, f := range o.Functions {
		if len(f.Unsatisfied) > 0 {
			return true
		}
		for _, w := range f.Ways {
			if w.Refused != "" {
				return true
			}
		}
	}
	return len(o.Overload) > 0
}

func printWhatIfOutcome(cmd *cobra.Command, o *placement.Outcome) error {
	w := cmd.OutOrStdout()
	if len(o.Lost) > 0 {
		fmt.Fprintf(w, "Lost: %s\n", display.List(o.Lost))
	}
	if len(o.Added) > 0 {
		fmt.Fprintf(w, "Added: %s\n", display.List(o.Added))
	}
	fmt.Fprintf(w, "Functions: %d unchanged, %d changed. Bundles to copy: %d (%s)\n", o.Same, len(o.Functions), o.Copies, o.Bytes)

	for _, f := range o.Functions {
		fmt.Fprintf(w, "\n%s: %s -> %s", f.Function, formatReplicas(f.Before), formatReplicas(f.After))
		if f.Copy > 0 {
			fmt.Fprintf(w, ", copies %s", f.Copy)
		}
		fmt.Fprintln(w)

		if f.Calls != nil {
			fmt.Fprintf(w, "  called %s\n", formatRequestRates(f.Calls))
		}
		for _, id := range f.After {
			if gain := f.Gains[id]; gain > 0 {
				fmt.Fprintf(w, "  %s saves its callers %d ms of total latency per second\n", id, gain)
			}
		}

		out := display.NewTable("  CLIENT REGION", "LATENCY NOW", "RUNS IN", "LATENCY AFTER", "RUNS IN")
		for _, way := range f.Ways {
			then, runs := display.MillisRounded(way.Then), string(way.Runs)
			if way.Refused != "" {
				then, runs = "refused", way.Refused
			}
			out.AddRow("  "+string(way.From), display.MillisRounded(way.Now), string(way.RunsNow), then, runs)
		}
		if err := out.Write(w); err != nil {
			return err
		}
		if err := printRouteChanges(w, &f); err != nil {
			return err
		}

		for _, u := range f.Unsatisfied {
			fmt.Fprintln(w, "  missing: "+u)
		}
		for _, u := range f.Relaxed {
			fmt.Fprintln(w, "  relaxed: "+u)
		}
	}

	for _, s := range o.Overload {
		fmt.Fprintf(w, "\noverloaded: %s\n", s)
	}
	return nil
}

// formatReplicas formats a list of replicas that may be empty.
func formatReplicas(ids []perigee.NodeID) string {
	if len(ids) == 0 {
		return "nowhere"
	}
	return display.List(ids)
}

// entryGatewayRegion returns the region of the gateway that the client connects to.
func entryGatewayRegion(e *admin.RouteExplanation) perigee.Region {
	if e.Passed != nil {
		return e.Passed.Region
	}
	return e.Region
}
