package placement

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// RoutePlacement predicts where the requests of one route and entry region run. Its times cover only the network: the
// way to the node and the round trips to the data.
type RoutePlacement struct {
	Route string         `json:"route"`
	From  perigee.Region `json:"from"`
	Rate  float64        `json:"rate"` // requests per second
	Trips []RoundTrips   `json:"trips,omitempty"`

	Runs  perigee.Region `json:"runs,omitempty"` // empty if no node can serve the requests
	Time  time.Duration  `json:"time"`
	Saved time.Duration  `json:"saved"` // compared with the allowed node that is nearest to the clients

	// Rule is the hard rule that excludes the fastest node, if any, and RuleCost is the most that this adds to Time. It is
	// an estimate, because excluded nodes measure nothing.
	Rule     string        `json:"rule,omitempty"`
	RuleCost time.Duration `json:"rule_cost,omitempty"`

	// Results holds what the gateways have measured. It takes precedence over Runs, Time and Saved.
	Results []RouteResult `json:"results,omitempty"`
}

// RouteResult describes the latest requests of one route and host at a gateway. Its times cover the whole request.
type RouteResult struct {
	Route       string         `json:"route,omitempty"`
	Host        string         `json:"host,omitempty"`        // empty for hosts that are not told apart
	Credentials bool           `json:"credentials,omitempty"` // as in RouteClass
	Runs        perigee.Region `json:"runs"`
	Requests    int            `json:"requests"` // the number on which Median is based
	Median      time.Duration  `json:"median"`
	Nearest     time.Duration  `json:"nearest,omitempty"` // the median on the nearest replica; 0 if it is unknown
}

// Saved returns how much faster the requests are than on the nearest replica, or 0.
func (r RouteResult) Saved() time.Duration { return max(0, r.Nearest-r.Median) }

// Clients tells the results of one route apart, for example "shop.example.com, credentials".
func (r RouteResult) Clients() string {
	host := cmp.Or(r.Host, "other hosts")
	if r.Credentials {
		return host + ", credentials"
	}
	return host
}

// minRuleCost is the least cost of a hard rule that is reported.
const minRuleCost = 5 * time.Millisecond

// TripsText describes the round trips, for example "5 to host:db.example.com:5432, 1 to state".
func (r RoutePlacement) TripsText() string {
	var parts []string
	for _, t := range r.Trips {
		count := strings.TrimSuffix(strconv.FormatFloat(t.Count, 'f', 1, 64), ".0")
		parts = append(parts, count+" to "+strings.Join(t.To, " and "))
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

// Explain reports where the router sends each route from each of its entry regions while the replicas in v are idle.
func (p *Profile) Explain(fn *perigee.Function, v *perigee.View) []RoutePlacement {
	out := []RoutePlacement{}
	if p == nil {
		return out
	}
	m, costs := newDistanceModel(p, fn, v), p.Costs(fn, v)
	for i := range p.Routes {
		r := &p.Routes[i]
		var cost *RouteCost
		if costs != nil {
			cost = &costs[i]
		}
		for _, from := range slices.Sorted(maps.Keys(r.Rates)) {
			out = append(out, m.explainRoute(fn, r, cost, from))
		}
	}
	return out
}

// explainRoute routes an imaginary request from a region, and compares the chosen node with the alternatives.
func (m *distanceModel) explainRoute(fn *perigee.Function, r *RouteProfile, cost *RouteCost, from perigee.Region) RoutePlacement {
	v, out := m.view, RoutePlacement{Route: r.label(), From: from, Rate: r.Rates[from], Trips: r.Trips}
	entry, _ := Gateway(v, from)
	if entry == "" {
		return out
	}

	// Every node has a free slot, and Target is the route's time to its data from there. Route needs no clock because no
	// node has failed, and 0 in place of its random number makes the report repeatable.
	idle := func(id perigee.NodeID) Fact {
		return Fact{Target: cost.On(id), Blocked: cost.Avoids(id), Load: perigee.Load{Slots: 1}}
	}
	d := Route(Demand{Function: fn, Entry: entry, Caller: from}, v, idle, time.Time{}, 0)
	if d.Refusal != nil {
		return out
	}

	// An unmeasured distance gives a range. Allowed nodes are judged by its upper end, as in routing. Excluded nodes are
	// judged by its lower end, so RuleCost is the most that a rule can cost.
	timeOn := func(n *perigee.Peer) (least, most time.Duration) {
		least, most = m.dataTime(r, n)
		way := m.rtts.between(from, n.Region)
		return way + least, way + most
	}

	// Gateways overrule the ranking for a single instance and for a route with write transactions: both run at the
	// primary.
	chosen, single := v.Observed.Nodes[d.Candidates[0].Node], fn.Live.Manifest.Isolation == "single"
	stays := slices.ContainsFunc(d.Candidates, func(c Candidate) bool { return c.Node == cost.StaysAt() && !cost.Avoids(c.Node) })
	if m.primary != nil && (single || stays) {
		chosen = m.primary
	}
	out.Runs = chosen.Region
	_, out.Time = timeOn(chosen)

	// Compare that node with the nearest allowed one, and the fastest allowed node with the fastest excluded one.
	rules := compileHardRules(fn.Policy(), v.Desired.Regions, nil)
	rules.addCallerRules(from)
	nearest, bestAllowed := chosen, out.Time
	var bestExcluded time.Duration
	var excludedBy string

	// The router also skips nodes whose calls another function would refuse, or whose calls would escape its callers rule.
	// Those nodes count as excluded, as do nodes that cannot run the function's container (formatRuleFor).
	avoided := avoidedForRequest(Demand{Function: fn, Entry: entry, Caller: from}, from, v)
	for _, n := range v.Observed.ByID() {
		if !n.Routable() || v.Desired.Revoked[n.ID] {
			continue
		}
		least, most := timeOn(n)
		if rule := cmp.Or(rules.formatRuleFor(fn, n), avoided[n.ID]); rule == "" {
			bestAllowed = min(bestAllowed, most)
			if m.rtts.between(from, n.Region) < m.rtts.between(from, nearest.Region) {
				nearest = n
			}
		} else if excludedBy == "" || least < bestExcluded {
			excludedBy, bestExcluded = rule, least
		}
	}

	if _, atEdge := timeOn(nearest); cost.FollowsData() && !single {
		out.Saved = max(0, atEdge-out.Time)
	}
	if excludedBy != "" && bestAllowed-bestExcluded >= minRuleCost {
		out.Rule, out.RuleCost = excludedBy, bestAllowed-bestExcluded
	}
	return out
}

// anticipate returns a copy of p with estimated distances for the nodes of then that could not measure them in now,
// because they did not exist or the function fn was not allowed there.
func (p *Profile) anticipate(fn *perigee.Function, now, then *perigee.View) *Profile {
	out, m := *p, newDistanceModel(p, fn, now)
	out.Distances = make(map[string]map[perigee.NodeID]time.Duration, len(p.Distances))
	rules := compileHardRules(fn.Policy(), now.Desired.Regions, nil)
	for to, measured := range p.Distances {
		distances := map[perigee.NodeID]time.Duration{}
		for id, n := range then.Observed.Nodes {
			if to != OwnState && (now.Observed.Nodes[id] == nil || rules.excludingRule(n.NodeClaims) != notExcluded) {
				distances[id], _ = m.distance(to, n)
			}
		}
		maps.Copy(distances, measured)
		out.Distances[to] = distances
	}
	return &out
}
