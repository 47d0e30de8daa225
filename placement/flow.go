package placement

import (
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// flow is the part of a function's traffic that enters in one region and has the same route cost.
type flow struct {
	from perigee.Region
	rate float64    // requests per second
	cost *RouteCost // nil for the routes that neither follow their data nor avoid a node

	// outranked holds the nodes that the router would pass over for the flow, because of a callers rule, a callee or prefer.
	outranked map[perigee.NodeID]bool
	callFree  bool // see Demand.CallFree
}

// latencyOn returns the network time of one of the flow's requests on a replica.
func (f *flow) latencyOn(site *replicaLocation, w *rttCache) time.Duration {
	switch {
	case f.cost.Avoids(site.id):
		return f.cost.worst + 3*farthestRTT
	case f.outranked[site.id]:
		return f.cost.worst + 2*farthestRTT
	}
	return w.between(f.from, site.region) + site.nearTargetRTT + f.cost.On(site.id)
}

// WithProfiles returns a Fleet whose on-demand replicas take the functions' round trips into account. The function
// profile returns nil for a function that has none.
func (f *Fleet) WithProfiles(profile func(function string) *Profile) *Fleet {
	out := *f
	out.profile = profile
	return &out
}

func (f *Fleet) roundTripProfileOf(function string) *Profile {
	if f.profile == nil {
		return nil
	}
	return f.profile(function)
}

// allFlows returns the function's traffic in a fixed order.
func (c *Calls) allFlows() []flow {
	if c.flows != nil {
		return c.flows
	}
	var flows []flow
	for _, region := range slices.Sorted(maps.Keys(c.Rates)) {
		flows = append(flows, flow{from: region, rate: c.Rates[region]})
	}
	return flows
}

// divideByRoute divides each region's traffic among the routes of c.profile. The rates still come from the gateways.
func (c *Calls) divideByRoute(fn *perigee.Function, v *perigee.View) {
	c.flows = nil
	defer c.separateCallFree(fn, v)
	costs := c.profile.Costs(fn, v)
	if costs == nil {
		return
	}
	var flows []flow
	for _, whole := range c.allFlows() {
		rest, outranked := whole, outrankedNodes(fn, whole.from, false, v)
		for i, share := range c.profile.sharesIn(whole.from) {
			if (costs[i].FollowsData() || costs[i].AvoidsAny()) && share > 0 {
				flows = append(flows, flow{from: whole.from, rate: share * whole.rate, cost: &costs[i], outranked: outranked})
				rest.rate -= share * whole.rate
			}
		}
		if rest.rate > 0 {
			flows = append(flows, rest)
		}
	}
	c.flows = flows
}

func (c *Calls) hasCallFreeRequests() bool { return c.profile != nil && c.profile.CallFreeShare > 0 }

// separateCallFree splits off the part of each flow that the rules of called functions do not restrict.
func (c *Calls) separateCallFree(fn *perigee.Function, v *perigee.View) {
	if !c.hasCallFreeRequests() {
		return
	}
	var flows []flow
	for _, rest := range c.allFlows() {
		free := rest
		free.rate, free.callFree = rest.rate*min(1, c.profile.CallFreeShare), true
		if free.outranked != nil {
			free.outranked = outrankedNodes(fn, free.from, true, v)
		}
		rest.rate -= free.rate
		flows = append(flows, rest, free)
	}
	c.flows = flows
}

// sharesIn returns each route's share of the requests that enter in a region. For a region without measurements, it
// returns the shares of all regions together.
func (p *Profile) sharesIn(region perigee.Region) []float64 {
	known := slices.ContainsFunc(p.Routes, func(r RouteProfile) bool { return r.Rates[region] > 0 })
	shares, total := make([]float64, len(p.Routes)), 0.0
	for i, r := range p.Routes {
		for _, from := range slices.Sorted(maps.Keys(r.Rates)) {
			if !known || from == region {
				shares[i] += r.Rates[from]
			}
		}
		total += shares[i]
	}
	for i := range shares {
		if total > 0 {
			shares[i] /= total
		}
	}
	return shares
}

// outrankedNodes returns the nodes that get no requests from a region while the others have capacity.
func outrankedNodes(fn *perigee.Function, from perigee.Region, callFree bool, v *perigee.View) map[perigee.NodeID]bool {
	p, avoided := fn.Policy(), avoidedForRequest(Demand{Function: fn, Caller: from, CallFree: callFree}, from, v)
	if len(p.Prefer)+len(p.Callers)+len(avoided) == 0 {
		return nil
	}
	rules := compileHardRules(p, v.Desired.Regions, nil)
	rules.addCallerRules(from)
	prefer, _, _ := parseTerms(p.Prefer, nil)
	out, bestTier := map[perigee.NodeID]bool{}, len(prefer)
	for id, n := range v.Observed.Nodes {
		out[id] = avoided[id] != "" || rules.excludingRuleFor(fn, n) != notExcluded
		if !out[id] && n.Routable() {
			bestTier = min(bestTier, preferListIndex(prefer, n.NodeClaims, v.Desired.Regions))
		}
	}
	for id, n := range v.Observed.Nodes {
		out[id] = out[id] || preferListIndex(prefer, n.NodeClaims, v.Desired.Regions) > bestTier
	}
	return out
}
