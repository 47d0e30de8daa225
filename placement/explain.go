package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// RouteReport explains the routing decision for one request.
type RouteReport struct {
	Function   string         `json:"function"`
	Entry      perigee.NodeID `json:"entry"`
	Region     perigee.Region `json:"region"` // the entry node's region
	Caller     perigee.Region `json:"caller"` // the client's assumed region
	Candidates []Ranked       `json:"candidates"`
	Others     []Verdict      `json:"others"`            // nodes that are not candidates, with reasons
	Refusal    *Refusal       `json:"refusal,omitempty"` // set if no node can serve the request
	Changes    []string       `json:"changes"`           // suggested changes that would alter the result
	Split      *Split         `json:"split,omitempty"`   // the function's traffic split, if any; the entry node fills it in

	Ejected []EjectedReplica `json:"ejected,omitempty"` // the entry node fills it in
	Result  *RouteResult     `json:"result,omitempty"`  // what the entry node has measured for such requests, if anything
	Notes   []string         `json:"notes,omitempty"`   // sentences from the entry node about diversions and cached responses
}

// EjectedReplica is a replica that gets only probes from an entry node, because it failed more often than its peers.
type EjectedReplica struct {
	Function string         `json:"function"`
	Node     perigee.NodeID `json:"node"`
	Since    time.Time      `json:"since"`
	Cause    string         `json:"cause"` // the failures that led to the ejection, for display
}

// Ranked is a candidate node in a RouteReport.
type Ranked struct {
	Node   perigee.NodeID `json:"node"`
	Region perigee.Region `json:"region"`
	Warm   bool           `json:"warm"`
	Reason Reason         `json:"reason"` // the reason that the receipt would show if this node served the request
	Score  Score          `json:"score"`
}

// ExplainRoute reports how Route would handle a request, and why. The first candidate is the best, but others may be
// selected at random with probability Score.Chance.
func ExplainRoute(d Demand, v *perigee.View, fact func(perigee.NodeID) Fact, now time.Time) RouteReport {
	r := newRouteRequest(&d, v, nil)
	report := RouteReport{
		Function:   d.Function.Name,
		Entry:      d.Entry,
		Region:     r.entryRegion,
		Caller:     d.Caller,
		Candidates: []Ranked{},
		Others:     []Verdict{},
		Changes:    []string{},
	}
	if report.Caller == "" {
		report.Caller = r.entryRegion
	}
	got := Route(d, v, fact, now, 0)
	listed := map[perigee.NodeID]bool{}
	chance := 0.0
	for i, c := range got.Candidates {
		one := Ranked(c)
		if i > 0 && c.Score.Chance > 0 { // find the reason it would have if selected
			if drawn := Route(d, v, fact, now, chance+c.Score.Chance/2).Candidates[0]; drawn.Node == c.Node {
				one.Reason = drawn.Reason
			}
		}
		chance += c.Score.Chance
		listed[c.Node] = true
		report.Candidates = append(report.Candidates, one)
	}
	report.Refusal = got.Refusal
	for id, p := range v.Observed.Nodes {
		if !listed[id] {
			report.Others = append(report.Others, r.explainExcluded(p))
		}
	}
	slices.SortFunc(report.Others, func(a, b Verdict) int { return strings.Compare(string(a.Node), string(b.Node)) })
	report.Changes = r.suggestChanges(&report, fact)
	return report
}

// explainExcluded explains why a node is not a candidate.
func (r *routeRequest) explainExcluded(p *perigee.Peer) Verdict {
	out := Verdict{Node: p.ID, Region: p.Region, Zone: p.Zone, State: p.State}
	switch r.eligibilityOf(p) {
	case nodeUnavailable:
		out.Reason = ReasonDown
		if r.view.Desired.Revoked[p.ID] {
			out.Reason = ReasonRevoked
		}
	case nodeExcludedByRule:
		out.Reason, out.Rule = ReasonNotAllowed, r.rules.formatRuleFor(r.functionOn(p), p)
	case nodeRefusedByCallee:
		out.Reason, out.Rule = ReasonNotAllowed, r.avoided[p.ID]
	case nodeDraining:
		out.Reason = ReasonDraining
	case nodeOutsideForcedLocation:
		out.Reason, out.Rule = ReasonNotAllowed, fmt.Sprintf("force = %q", r.Steer.Place)
	default:
		out.Reason = ReasonNoCopy
		if r.oneInstance {
			out.Reason = ReasonOneInstance
		}
	}
	return out
}

// suggestChanges returns changes that would let a nearer node serve the request.
func (r *routeRequest) suggestChanges(report *RouteReport, fact func(perigee.NodeID) Fact) []string {
	out := []string{}
	if len(report.Candidates) == 0 {
		if n := report.Refusal.Nearest; n != nil {
			out = append(out, fmt.Sprintf("to let %s serve the request, change %s so that it allows %s", n.Node, report.Refusal.Rule, n.Region))
		}
		return out
	}

	// In a Score, Way is the round trip from the gateway, Start the cold start, and Wait the time until a slot is free.
	best := report.Candidates[0]
	if fact == nil {
		fact = func(perigee.NodeID) Fact { return Fact{} }
	}

	// A nearer node is not worth suggesting if its round trips to the route's data cancel the gain. With a near target,
	// Score.Target is the time to that target instead, so the comparison does not apply.
	slowerForData := func(way, data time.Duration) bool {
		return r.nearTarget == nil && way+data >= best.Score.Way+best.Score.Target
	}

	// First come the nearer nodes that are not candidates, nearest first.
	type nearer struct {
		Verdict
		rtt time.Duration
	}
	var excluded []nearer
	for _, o := range report.Others {
		p := r.view.Observed.Nodes[o.Node]
		f := fact(o.Node)
		if rtt := r.rttTo(p, &f); rtt < best.Score.Way && p.Routable() && !f.Blocked && !slowerForData(rtt, f.Target) {
			excluded = append(excluded, nearer{o, rtt})
		}
	}
	slices.SortFunc(excluded, func(a, b nearer) int {
		return cmp.Or(cmp.Compare(a.rtt, b.rtt), strings.Compare(string(a.Node), string(b.Node)))
	})

	// Each rule or other cause is reported only once.
	reported := map[string]bool{}
	for _, e := range excluded {
		saves := formatMillis(best.Score.Way - e.rtt)
		switch {
		case e.Reason == ReasonNotAllowed && !reported[e.Rule]:
			reported[e.Rule] = true
			out = append(out, fmt.Sprintf("%s excludes %s in %s, which is %s nearer: change the rule to allow it", e.Rule, e.Node, e.Region, saves))
		case e.Reason == ReasonOneInstance && e.Region != best.Region && !reported["instance"]:
			reported["instance"] = true
			out = append(out, fmt.Sprintf("%s in %s is %s nearer: move the instance there with prefer = [%q], or run several with container.spread = true", e.Node, e.Region, saves, e.Region))
		case e.Reason == ReasonNoCopy && !reported["copy"]:
			reported["copy"] = true
			out = append(out, fmt.Sprintf("%s in %s is %s nearer and has no copy: add a replica there with warm = { %s = 1 }", e.Node, e.Region, saves, e.Region))
		}
	}

	// Then come the nearer candidates that ranked lower.
	for _, c := range report.Candidates[1:] {
		switch {
		case c.Score.Way >= best.Score.Way, fact(c.Node).Blocked, slowerForData(c.Score.Way, c.Score.Target):
		case r.view.Observed.Nodes[c.Node].Revisions[r.Function.Live.ID] == perigee.Absent:
			if !reported["copy"] {
				reported["copy"] = true
				out = append(out, fmt.Sprintf("%s in %s is %s nearer and has no copy: add a replica there with warm = { %s = 1 }", c.Node, c.Region, formatMillis(best.Score.Way-c.Score.Way), c.Region))
			}
		case c.Score.Start > 0 && !reported["cold"]:
			reported["cold"] = true
			out = append(out, fmt.Sprintf("%s in %s is %s nearer and cold: keep it warm with warm = { %s = 1 }", c.Node, c.Region, formatMillis(best.Score.Way-c.Score.Way), c.Region))
		case c.Score.Wait > 0 && !reported["busy"]:
			reported["busy"] = true
			out = append(out, fmt.Sprintf("%s in %s is nearer and busy, a request waits %s there: add a node in %s", c.Node, c.Region, formatMillis(c.Score.Wait), c.Region))
		case best.Reason == ReasonPreferred && !reported["prefer"]:
			reported["prefer"] = true
			out = append(out, fmt.Sprintf("%s puts %s before %s in %s, which is %s nearer: change the order", formatList("prefer", r.Function.Policy().Prefer), best.Region, c.Node, c.Region, formatMillis(best.Score.Way-c.Score.Way)))
		}
	}
	return out
}
