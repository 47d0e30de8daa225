package routeprofile

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/routestats"
)

const (
	// learningPeriod is how long a new collector needs to hear from all workers and to measure the distances.
	learningPeriod = 3 * busyInterval
	// minRebuildInterval keeps the reports of many nodes from each causing a new profile.
	minRebuildInterval = 250 * time.Millisecond
	// collectorLifetime is how long a collector waits for a report, so that requests which are hours apart add up.
	collectorLifetime = 24 * time.Hour
)

// collector builds the profile of one function. It is safe for concurrent use.
type collector struct {
	function  string
	id        uint64 // distinguishes it from its predecessors
	createdAt time.Time

	mu        sync.Mutex // guards the fields below
	learner   routestats.Learner
	calls     routestats.CallLog
	revision  perigee.RevisionID
	hosts     map[string]map[perigee.NodeID]*distance // by destination
	primary   perigee.NodeID
	toPrimary map[perigee.NodeID]time.Duration
	profile   *placement.Profile
	builtAt   time.Time
	askedAt   time.Time // the last report
	sampledAt time.Time // the last report with requests
	calledAt  time.Time // the last report with IsCallee
	probing   bool
	plannedAt time.Time // when dueProbes last looked for work
}

func newCollector(function string, now time.Time) *collector {
	return &collector{
		function:  function,
		id:        rand.Uint64(),
		createdAt: now,
		askedAt:   now,
		hosts:     map[string]map[perigee.NodeID]*distance{},
	}
}

func (c *collector) isUnused(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Sub(c.askedAt) > collectorLifetime
}

// receive adds a node's report and returns the current profile. callee returns the profile of another function, or nil.
func (c *collector) receive(v *perigee.View, fn *perigee.Function, from perigee.NodeID, r report, callee func(string) *placement.Profile, now time.Time) answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.askedAt = now
	if r.IsCallee {
		c.calledAt = now
	}
	if c.revision != fn.Live.ID { // the routes stay where they are until the new code behaves differently
		c.revision = fn.Live.ID
		c.learner.Reconsider()
		c.calls = nil
	}
	c.calls.Merge(r.Calls)
	if len(r.Samples) > 0 {
		c.sampledAt = now
		c.learner.Add(r.Samples, now)
	}
	for to, took := range r.Handshakes {
		if listedScheme(&fn.Live.Manifest, to) != "" {
			c.noteHandshake(to, from, max(0, took), now)
		}
	}
	for _, to := range r.Suspects {
		if !isOutboundHost(&fn.Live.Manifest, to) {
			continue
		}
		if d := c.distance(to, from); d != nil {
			d.suspected, c.sampledAt = true, now
		}
	}
	if primary := primaryOf(v, fn.Name); primary != c.primary {
		c.primary, c.toPrimary = primary, map[perigee.NodeID]time.Duration{}
	}
	if r.Primary != "" && r.Primary == c.primary {
		c.toPrimary[from] = r.PrimaryRTT
	}
	if r.Earlier != nil {
		c.adopt(r.Earlier, now)
	}
	if c.profile == nil || r.Earlier != nil || now.Sub(c.builtAt) >= minRebuildInterval {
		c.rebuild(v, fn, callee, now)
	}
	return answer{Profile: c.profile, Collector: c.id, Learning: r.Earlier == nil && now.Sub(c.createdAt) < learningPeriod}
}

// adopt fills the gaps in this collector's knowledge from the profile of its predecessor. The distances apply until probes
// replace them.
func (c *collector) adopt(p *placement.Profile, now time.Time) {
	c.learner.Adopt(p.Routes, now)
	for to, distances := range p.Distances {
		if !strings.HasPrefix(to, "host:") {
			continue
		}
		for id, rtt := range distances {
			if d := c.distance(to, id); d != nil && d.measuredAt.IsZero() {
				d.rtt, d.measuredAt = max(rtt, placement.Unreachable), now
				if slices.Contains(p.Blocked[to], id) {
					d.blockedSince = now
				}
			}
		}
	}
	if now.Sub(c.createdAt) < learningPeriod {
		c.profile = p // the next profile settles against the one that gateways use
	}
}

func (c *collector) rebuild(v *perigee.View, fn *perigee.Function, callee func(string) *placement.Profile, now time.Time) {
	blocked := c.blockedNodes(v, fn, now)
	c.learner.Urgent = slices.Collect(maps.Keys(blocked))
	p := &placement.Profile{
		Blocked:   blocked,
		Routes:    c.learner.Routes(now),
		Distances: map[string]map[perigee.NodeID]time.Duration{},
		Primary:   c.primary,
	}
	used := destinationsOf(p, func(*placement.RouteProfile) bool { return true })
	for _, to := range used {
		name, isFunction := strings.CutPrefix(to, "fn:")
		switch other := v.Desired.Functions[name]; {
		case to == placement.OwnState, to == placement.OwnObjects:
			p.Distances[placement.OwnState] = maps.Clone(c.toPrimary)
		case strings.HasPrefix(to, placement.QuorumPrefix): // the replica's distance to the primary applies
		case strings.HasPrefix(to, placement.ObjectsPrefix), strings.HasPrefix(to, placement.QueuePrefix): // they name a region
		case !isFunction:
			p.Distances[to] = c.distancesTo(to, v, fn)
		case other != nil && name != fn.Name:
			p.Distances[to] = callee(name).CallDistancesFor(p, other, v)
		}
	}
	if len(c.hosts) >= maxHosts {
		maps.DeleteFunc(c.hosts, func(to string, _ map[perigee.NodeID]*distance) bool { return !slices.Contains(used, to) })
	}
	p.CallFreePages, p.CallFreeShare = c.calls.FreeOf(placement.RestrictingCallees(fn, v.Desired))
	p.Settle(c.profile)
	c.profile, c.builtAt = p, now
}

// destinationsOf returns the destinations of some routes, sorted.
func destinationsOf(p *placement.Profile, include func(*placement.RouteProfile) bool) (names []string) {
	for i := range p.Routes {
		if include(&p.Routes[i]) {
			for _, t := range p.Routes[i].Trips {
				names = append(names, t.To...)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// distancesTo returns the known distances to a host, after forgetting those of nodes that may no longer measure.
//
// A host that is never probed has none. Only the node that happened to call it first would have a distance, and so would
// attract the route from everywhere, even if the host is equally near to all nodes.
func (c *collector) distancesTo(to string, v *perigee.View, fn *perigee.Function) map[perigee.NodeID]time.Duration {
	if listedScheme(&fn.Live.Manifest, to) == "" {
		delete(c.hosts, to)
	}
	known := map[perigee.NodeID]time.Duration{}
	for id, d := range c.hosts[to] {
		if !mayMeasure(v, fn, id) {
			delete(c.hosts[to], id)
		} else if !d.measuredAt.IsZero() {
			known[id] = d.rtt
		}
	}
	return known
}
