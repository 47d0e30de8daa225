package placement

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// An on-demand replica costs memory and disk space, so it must reduce latency. Its gain is the total latency that it
// saves, in seconds per second of traffic.
const (
	enterGain = 0.050 // minimum gain to add a replica: 50 ms saved at one request per second
	leaveGain = 0.020 // a replica is dropped if its gain stays below this for scaleDownDelay

	// Lower thresholds apply when one replica replaces another, because the only cost is the move.
	enterMove = 0.020
	leaveMove = 0.005

	scaleDownDelay = time.Minute     // keeps a short pause in traffic from removing a replica
	minReplicaAge  = 2 * time.Minute // minimum lifetime of an on-demand replica

	movesPerMinute = 12 // rate limit on changes to one function's on-demand replicas
	moveBurst      = 8  // burst allowance for sudden load

	// MaxOptional is the maximum number of on-demand replicas per function.
	MaxOptional = 32
)

// scalingRound is one round of autoscaling for one function.
type scalingRound struct {
	*scalingState
	planner   *Planner
	fn        *perigee.Function
	view      *perigee.View
	rtts      *rttCache
	at        *scratch
	now       time.Time
	immediate bool // skip delays and rate limits to compute the steady state
	moves     int

	open    []site             // the best available node in each region
	sites   []site             // replicas in the current plan
	fillers []perigee.Optional // replicas that exist only to reach the minimum count
	latency float64            // total latency with the current plan
}

func (d *scalingRound) decide() {
	d.refill()
	d.chosen = slices.DeleteFunc(d.chosen, func(c onDemandReplica) bool { return !d.canHost(c.Node) })
	d.evaluate()
	for len(d.chosen) < MaxOptional && d.mayMove() && (d.add() || d.swap()) {
		d.evaluate()
	}
	for d.mayMove() && d.drop() {
		d.evaluate()
	}
	d.updateGains()
}

// refill replenishes the token bucket that limits moves.
func (d *scalingRound) refill() {
	d.tokens = min(moveBurst, d.tokens+movesPerMinute*d.now.Sub(d.filled).Minutes())
	d.filled = d.now
}

func (d *scalingRound) mayMove() bool { return d.immediate || d.tokens >= 1 }

// recordMove consumes a move token and returns true.
func (d *scalingRound) recordMove() bool {
	d.tokens--
	d.moves++
	return true
}

// canHost reports whether a node can host a replica of the function.
func (d *scalingRound) canHost(id perigee.NodeID) bool {
	p := d.view.Observed.Nodes[id]
	if p == nil || d.view.Desired.Revoked[id] || !p.Routable() {
		return false
	}
	_, ok := Allowed(d.fn.Policy(), p.NodeClaims, d.planner.catalogue)
	return ok
}

// plan returns the plan that would result from the given on-demand replicas.
func (d *scalingRound) plan(list []perigee.Optional) *draft {
	return d.planner.draftWith(d.fn, d.at, list)
}

func sitesOf(dr *draft) []site {
	out := make([]site, len(dr.replicas))
	for i, h := range dr.replicas {
		out[i] = site{id: h.ID, region: h.Region, target: dr.target.rttFrom(h.Peer)}
	}
	return out
}

// evaluate recomputes the plan, its latency and the candidate nodes for the current on-demand replicas.
func (d *scalingRound) evaluate() {
	dr := d.plan(d.list())
	d.sites = sitesOf(dr)
	d.latency = d.calls.totalLatency(d.sites, d.rtts)
	d.fillers = d.fillers[:0]
	filler := map[*eligibleNode]bool{}
	for _, h := range dr.replicas {
		if h.reason == ReasonSpread || h.reason == ReasonWanted || h.reason == ReasonNear || h.reason == ReasonSurvives {
			filler[h.eligibleNode] = true
			d.fillers = append(d.fillers, perigee.Optional{Node: h.ID})
		}
	}
	best := map[int32]*eligibleNode{}
	for i := range dr.nodes {
		s := &dr.nodes[i]
		if s.taken && !filler[s] {
			continue
		}
		if b := best[s.region]; b == nil || d.prefers(dr, s, b) {
			best[s.region] = s
		}
	}
	d.open = d.open[:0]
	for _, s := range best {
		d.open = append(d.open, site{id: s.ID, region: s.Region, target: dr.target.rttFrom(s.Peer)})
	}
	slices.SortFunc(d.open, func(a, b site) int { return cmp.Compare(a.region, b.region) })
}

// prefers ranks two nodes in a region. It prefers a node that already has the revision, then the less used zone, the
// lower load and the higher rendezvous score.
func (d *scalingRound) prefers(dr *draft, a, b *eligibleNode) bool {
	rev := d.fn.Live.ID
	c := cmp.Or(
		cmp.Compare(b.Revisions[rev], a.Revisions[rev]),
		cmp.Compare(dr.inZone[a.zone], dr.inZone[b.zone]),
		cmp.Compare(loadLevel(a.Peer), loadLevel(b.Peer)),
	)
	return c < 0 || c == 0 && a.precedes(b)
}

// loadLevel returns a node's concurrent requests on a log2 scale.
func loadLevel(p *perigee.Peer) (n int) {
	sum := uint64(0)
	for _, t := range p.Traffic {
		sum += uint64(t.Busy)
	}
	for ; sum >= 100; sum /= 2 {
		n++
	}
	return n
}

// add adds the replica with the highest gain, if that reaches the threshold. It may displace a replica that exists only
// to reach the minimum count. If that replica also reduces latency, it is kept as an on-demand replica instead.
func (d *scalingRound) add() bool {
	var best []perigee.Optional
	most, saves := 0.0, 0.0
	try := func(more ...perigee.Optional) {
		sites := sitesOf(d.plan(append(d.list(), more...)))
		gain, grows := d.latency-d.calls.totalLatency(sites, d.rtts), len(sites)-len(d.sites)
		if least := max(enterGain*float64(grows), enterMove); gain >= least && gain-enterGain*float64(grows) > most {
			best, most, saves = more, gain-enterGain*float64(grows), gain
		}
	}
	for _, s := range d.open {
		one := perigee.Optional{Node: s.id}
		try(one)
		others := slices.DeleteFunc(slices.Clone(d.fillers), func(o perigee.Optional) bool { return o.Node == s.id })
		for _, o := range others {
			try(o, one)
		}
		if len(others) > 1 {
			try(append(others, one)...)
		}
	}
	if best == nil {
		return false
	}
	best[len(best)-1].Gain = millis(saves)
	for _, o := range best {
		d.chosen = append(d.chosen, onDemandReplica{Optional: o, since: d.now})
	}
	return d.recordMove()
}

// swap moves a replica older than minReplicaAge to a better node.
func (d *scalingRound) swap() bool {
	at, best, most := -1, site{}, enterMove
	for i := range d.chosen {
		if !d.immediate && d.now.Sub(d.chosen[i].since) < minReplicaAge {
			continue
		}
		for _, s := range d.open {
			list := d.list()
			list[i] = perigee.Optional{Node: s.id}
			if gain := d.latency - d.calls.totalLatency(sitesOf(d.plan(list)), d.rtts); gain >= most && (gain > most || at < 0) {
				at, best, most = i, s, gain
			}
		}
	}
	if at < 0 {
		return false
	}
	d.chosen[at] = onDemandReplica{Optional: perigee.Optional{Node: best.id, Gain: millis(most)}, since: d.now}
	return d.recordMove()
}

// drop removes the replica with the lowest gain, if the gain has stayed below the threshold and the remaining replicas
// are ready.
func (d *scalingRound) drop() bool {
	at, least := -1, leaveGain
	for i := range d.chosen {
		c := &d.chosen[i]
		saves, alone := d.removalCost(i)
		limit := leaveGain
		if alone {
			limit = leaveMove
		}
		if saves >= limit {
			c.low = time.Time{}
			continue
		}
		if c.low.IsZero() {
			c.low = d.now
		}
		patient := d.now.Sub(c.low) >= scaleDownDelay && d.now.Sub(c.since) >= minReplicaAge && d.othersReady(i)
		if (d.immediate || patient) && saves < least {
			at, least = i, saves
		}
	}
	if at < 0 {
		return false
	}
	d.chosen = slices.Delete(d.chosen, at, at+1)
	return d.recordMove()
}

// removalCost returns the added latency without the i-th on-demand replica, and whether another node would replace it
// to keep the minimum count.
func (d *scalingRound) removalCost(i int) (longer float64, another bool) {
	sites := sitesOf(d.plan(slices.Delete(d.list(), i, i+1)))
	return d.calls.totalLatency(sites, d.rtts) - d.latency, len(sites) == len(d.sites)
}

// othersReady reports whether all replicas but the i-th have the live revision (make before break). If the removal adds
// a replacement to the plan, the outgoing node itself waits for it.
func (d *scalingRound) othersReady(i int) bool {
	for _, s := range d.sites {
		if s.id != d.chosen[i].Node && d.view.Observed.Nodes[s.id].Revisions[d.fn.Live.ID] == perigee.Absent {
			return false
		}
	}
	return true
}

// updateGains refreshes each replica's advertised gain, ignoring changes of up to 25%.
func (d *scalingRound) updateGains() {
	for i := range d.chosen {
		longer, _ := d.removalCost(i)
		c, gain := &d.chosen[i], millis(longer)
		if c.Gain == 0 || math.Abs(float64(gain)-float64(c.Gain)) > 0.25*float64(c.Gain) {
			c.Gain = gain
		}
	}
}

func millis(seconds float64) uint32 {
	return uint32(math.Round(1000 * max(0, min(seconds, 1e6))))
}
