package placement

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

const (
	// unreachableRTT is charged for each round trip to a destination that a node cannot reach. It exceeds every detour.
	unreachableRTT = time.Second

	// minDataTimeSpread is how much the best and the worst node must differ for a route to follow its data. An anycast
	// origin, which is equally near to all nodes, therefore moves nothing.
	minDataTimeSpread = 10 * time.Millisecond
)

// RouteCost is the time that the requests of one route spend on the network to their data, depending on where they run.
// It is immutable.
type RouteCost struct {
	Route string
	Label string                           // Route with its class, as in RoutePlacement.Route
	times map[perigee.NodeID]time.Duration // nil unless the route follows its data
	worst time.Duration

	sequential   bool
	primary      perigee.NodeID // see StaysAt
	trialRegion  perigee.Region
	toOwnObjects float64 // round trips per request
	toOtherData  float64 // the same, to anything but Durable Objects

	forwarded *RouteCost              // see WhenForwarded
	blocked   map[perigee.NodeID]bool // see Avoids
}

// minUsualTrips is the mean number of round trips from which a destination is typical of a route.
const minUsualTrips = 0.5

// minTripsToAvoidDetour is the mean number of round trips to the primary from which a forwarded request goes straight there.
const minTripsToAvoidDetour = 0.75

// WhenForwarded returns the cost for a request that must leave its gateway's region, or nil if c applies to it too. One
// round trip to the primary is no reason to leave, but it makes a replica in a third region a detour.
func (c *RouteCost) WhenForwarded() *RouteCost {
	if c == nil {
		return nil
	}
	return c.forwarded
}

// TrialRegion returns the region of the function's primary, if the route may wait for it in ways that the counts miss.
// Otherwise it returns "".
func (c *RouteCost) TrialRegion() perigee.Region {
	if c == nil {
		return ""
	}
	return c.trialRegion
}

// FollowsOwnObjects reports whether the route follows its data, which includes Durable Objects at the primary.
func (c *RouteCost) FollowsOwnObjects() bool {
	return c.FollowsData() && c.toOwnObjects >= minUsualTrips
}

// FollowsMoreThanObjects reports whether the route follows its data, and has other data than Durable Objects.
func (c *RouteCost) FollowsMoreThanObjects() bool {
	return c.FollowsData() && c.toOtherData >= minUsualTrips
}

// StaysAt returns the function's primary if the route has write transactions, and otherwise "". On any other node, they would
// keep the write lock for several round trips, and so delay every writer.
func (c *RouteCost) StaysAt() perigee.NodeID {
	if c == nil {
		return ""
	}
	return c.primary
}

// Sequential reports whether the route makes several round trips, even if they seem equally long from every node.
func (c *RouteCost) Sequential() bool { return c != nil && c.sequential }

// WithoutTrials returns a copy for requests that differ too much for their results to be compared.
func (c *RouteCost) WithoutTrials() *RouteCost {
	out := *c
	out.sequential, out.trialRegion = false, ""
	return &out
}

// FollowsData reports whether the route's data affects where it runs.
func (c *RouteCost) FollowsData() bool { return c != nil && c.times != nil }

// On returns the time on a node, for Fact.Target. It is 0 unless the route follows its data.
func (c *RouteCost) On(id perigee.NodeID) time.Duration {
	if !c.FollowsData() {
		return 0
	}
	if d, ok := c.times[id]; ok {
		return d
	}
	return c.worst
}

// Costs returns the cost of each of p.Routes. It returns nil if p is nil, if the policy has a near setting, or if no
// route makes a round trip.
func (p *Profile) Costs(fn *perigee.Function, v *perigee.View) []RouteCost {
	if p == nil || fn.Policy().Near != "" {
		return nil
	}
	m, hasTrips := newDistanceModel(p, fn, v), false
	costs := make([]RouteCost, len(p.Routes))
	for i := range p.Routes {
		costs[i] = m.costOf(&p.Routes[i])
		hasTrips = hasTrips || len(p.Routes[i].Trips) > 0 || costs[i].StaysAt() != ""
	}
	if !hasTrips {
		return nil
	}
	return costs
}

// distanceModel completes the distances of a Profile for the nodes that have no measurement.
type distanceModel struct {
	*Profile
	view     *perigee.View
	primary  *perigee.Peer // nil if the function has no state, or while it is not known where
	rtts     *rttCache
	byRegion map[string]map[perigee.Region]time.Duration // the shortest measured distance in each region, by destination
}

func newDistanceModel(p *Profile, fn *perigee.Function, v *perigee.View) *distanceModel {
	m := &distanceModel{
		Profile:  p,
		view:     v,
		rtts:     newRTTCache(v.Desired.Regions),
		byRegion: map[string]map[perigee.Region]time.Duration{},
	}
	if claims := v.Desired.Primaries[fn.Name]; len(claims) > 0 {
		for _, id := range []perigee.NodeID{claims[0].Standby, claims[0].Node} { // the standby is the likely successor
			if n := v.Observed.Nodes[id]; n != nil && (n.State == perigee.NodeAlive || n.State == perigee.NodeSuspect) {
				m.primary = n
			}
		}
	}
	for to, distances := range p.Distances {
		shortest := map[perigee.Region]time.Duration{}
		for id, d := range distances {
			if n := v.Observed.Nodes[id]; n != nil && d >= 0 {
				if old, ok := shortest[n.Region]; !ok || d < old {
					shortest[n.Region] = d
				}
			}
		}
		m.byRegion[to] = shortest
	}
	return m
}

// distance returns the range of the round-trip time from a node to a destination. Without a measurement, the triangle
// inequality gives the range. Decisions use its upper end, so that no route moves to a node on a guess. A destination
// that no node has reached has no effect.
func (m *distanceModel) distance(to string, n *perigee.Peer) (least, most time.Duration) {
	if name, ok := strings.CutPrefix(to, QuorumPrefix); ok {
		if replica := m.view.Observed.Nodes[perigee.NodeID(name)]; replica != nil {
			return m.distance(OwnState, replica)
		}
		return 0, 0
	}
	if region, ok := regionOfDestination(to); ok {
		d := m.rtts.between(n.Region, region)
		return d, d
	}

	if to == OwnObjects {
		to = OwnState
	}
	d, measured := m.Distances[to][n.ID]
	measuredToPrimary := func() bool { return measured && d >= 0 && m.Primary == m.primary.ID }
	switch {
	case to == OwnState && (m.primary == nil || m.primary.ID == n.ID):
		return 0, 0
	case to == OwnState && !measuredToPrimary():
		d = m.rtts.between(n.Region, m.primary.Region)
		return d, d
	case len(m.byRegion[to]) == 0:
		return 0, 0
	case measured && d < 0:
		return unreachableRTT, unreachableRTT
	case measured:
		return d, d
	}

	most = unreachableRTT
	for region, d := range m.byRegion[to] {
		between := m.rtts.between(n.Region, region)
		least, most = max(least, (between-d).Abs()), min(most, between+d)
	}
	return min(least, most), most
}

// dataTime returns the range of the time that a route waits for the network on a node. Concurrent calls take as long as
// the one to the farthest destination.
func (m *distanceModel) dataTime(r *RouteProfile, n *perigee.Peer) (least, most time.Duration) {
	for _, t := range r.Trips {
		var low, high time.Duration
		for _, to := range t.To {
			l, h := m.distance(to, n)
			low, high = max(low, l), max(high, h)
		}
		least += time.Duration(t.Count * float64(low))
		most += time.Duration(t.Count * float64(high))
	}
	return least, most
}

func (m *distanceModel) costOf(r *RouteProfile) RouteCost {
	c := RouteCost{Route: r.Name, Label: r.label(), blocked: m.blockedFor(r)}
	if r.WriteLocks >= minWriteLocksToStay && m.primary != nil {
		c.primary = m.primary.ID
	}
	toPrimary := 0.0
	for _, t := range r.Trips {
		if t.isToPrimary() {
			toPrimary += t.Count
		}
		if slices.Contains(t.To, OwnObjects) {
			c.toOwnObjects += t.Count
		}
		if !t.isOnlyToObjects() && !t.isQuorum() {
			c.toOtherData += t.Count
		}
	}
	// A page with local reads is slow until its node has a read replica, which the node would never get if the page left.
	isPage := strings.HasPrefix(r.Name, "GET ") || strings.HasPrefix(r.Name, "HEAD ")
	if m.primary != nil && (!isPage || toPrimary >= minUsualTrips) {
		c.trialRegion = m.primary.Region
	}
	switch {
	case r.Sequential():
		c.sequential = true
		m.addDataTimes(&c, r)
	case toPrimary >= minTripsToAvoidDetour:
		forwarded := &RouteCost{Route: c.Route, Label: c.Label, primary: c.primary, blocked: c.blocked}
		m.addDataTimes(forwarded, r)
		if forwarded.FollowsData() {
			c.forwarded = forwarded
		}
	}
	return c
}

// addDataTimes makes c follow the route's data, unless that is about equally far from all nodes.
func (m *distanceModel) addDataTimes(c *RouteCost, r *RouteProfile) {
	times, best := make(map[perigee.NodeID]time.Duration, len(m.view.Observed.Nodes)), time.Duration(-1)
	for id, n := range m.view.Observed.Nodes {
		_, d := m.dataTime(r, n)
		times[id], c.worst = d, max(c.worst, d)
		if best < 0 || d < best {
			best = d
		}
	}
	if c.worst-best >= minDataTimeSpread && best >= 0 {
		c.times = times
	}
}

// CallDistances returns the distance of fn as a destination of other functions: for each node, the part of a call's time
// that depends on where the caller runs. It includes the round trips of fn itself, from its profile p, which may be nil.
//
// Replicas of fn follow its callers, so every node counts on which fn could run. Only if its policy overrides the demand
// do its current replicas count.
func (p *Profile) CallDistances(fn *perigee.Function, v *perigee.View) map[perigee.NodeID]time.Duration {
	return p.callDistances(fn, "", v)
}

// CallDistancesFor is like CallDistances, but applies the callers rules of fn to the clients of the function with the
// profile caller. It returns nil if different rules apply to them, since moving towards the callee of some clients would
// take the others away from theirs.
func (p *Profile) CallDistancesFor(caller *Profile, fn *perigee.Function, v *perigee.View) map[perigee.NodeID]time.Duration {
	var clients []perigee.Region
	for _, r := range caller.Routes {
		clients = slices.AppendSeq(clients, maps.Keys(r.Rates))
	}
	if len(clients) == 0 {
		return p.CallDistances(fn, v)
	}
	slices.Sort(clients)
	clients = slices.Compact(clients)
	rules := compileHardRules(fn.Policy(), v.Desired.Regions, nil)
	for _, rule := range rules.policy.Callers {
		first := rules.callerRuleApplies(&rule, clients[0])
		if slices.ContainsFunc(clients, func(c perigee.Region) bool { return rules.callerRuleApplies(&rule, c) != first }) {
			return nil
		}
	}
	return p.callDistances(fn, clients[0], v)
}

// callDistances implements CallDistances for a client's region. It applies no callers rule if client is empty.
func (p *Profile) callDistances(fn *perigee.Function, client perigee.Region, v *perigee.View) map[perigee.NodeID]time.Duration {
	policy := fn.Policy()
	if p == nil {
		p = &Profile{}
	}

	m, rules := newDistanceModel(p, fn, v), compileHardRules(policy, v.Desired.Regions, nil)
	if client != "" {
		rules.addCallerRules(client)
	}
	prefer, _, _ := parseTerms(policy.Prefer, nil)
	hasNearTarget := policy.Near != "" && policy.Near != perigee.NearClient
	fixed := policy.Max > 0 || len(prefer) > 0 || hasNearTarget // only existing replicas count

	// Routing avoids the nodes from which fn's own calls would be refused or would escape a callers rule. The values are the
	// reasons, and the empty entry region stands for requests from anywhere.
	avoided := avoidedForRequest(Demand{Function: fn, Caller: client}, "", v)

	// Find the regions of the most preferred nodes that may run the function, each with its least time for data.
	sites, bestTier := map[perigee.Region]time.Duration{}, len(prefer)
	for id, n := range v.Observed.Nodes {
		tier := preferListIndex(prefer, n.NodeClaims, v.Desired.Regions)
		inService := n.Routable() && !v.Desired.Revoked[id]
		if !inService || avoided[id] != "" || rules.excludingRuleFor(fn, n) != notExcluded {
			continue
		}
		if (fixed && n.Revisions[fn.Live.ID] == perigee.Absent) || tier > bestTier {
			continue
		}
		isStandby := n.Revisions[fn.Live.ID] != perigee.Warm || (manifest.IsServer(&fn.Live.Manifest) && n.Stopped[fn.Live.ID] > 0)
		if manifest.HasOneInstance(fn) && isStandby { // all calls go to the one running instance
			continue
		}

		if tier < bestTier {
			bestTier = tier
			clear(sites)
		}
		d := m.meanDataTime(n)
		if old, ok := sites[n.Region]; !ok || d < old {
			sites[n.Region] = d
		}
	}
	if len(sites) == 0 {
		return nil
	}
	return m.distancesToSites(sites)
}

// distancesToSites returns how much longer a call takes from each node than from the best one. sites has the regions that
// can run the call, and the time that it takes there.
func (m *distanceModel) distancesToSites(sites map[perigee.Region]time.Duration) map[perigee.NodeID]time.Duration {
	out, shortest := map[perigee.NodeID]time.Duration{}, time.Duration(-1)
	for id, n := range m.view.Observed.Nodes {
		for region, there := range sites {
			d := m.rtts.between(n.Region, region) + there
			if old, ok := out[id]; !ok || d < old {
				out[id] = d
			}
			if shortest < 0 || d < shortest {
				shortest = d
			}
		}
	}

	for id := range out { // also keeps functions that call each other from adding up without end
		out[id] -= shortest
	}
	return out
}

// meanDataTime returns the network time of the function's average request on a node.
func (m *distanceModel) meanDataTime(n *perigee.Peer) time.Duration {
	var sum, total float64
	for i := range m.Routes {
		_, d := m.dataTime(&m.Routes[i], n)
		for _, rate := range m.Routes[i].Rates {
			sum, total = sum+rate*float64(d), total+rate
		}
	}
	if total == 0 {
		return 0
	}
	return time.Duration(sum / total)
}
