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
	minLatencyGainToAddReplica  = 0.050 // minimum gain to add a replica: 50 ms saved at one request per second
	minLatencyGainToKeepReplica = 0.020 // a replica is dropped if its gain stays below this for scaleDownDelay

	// Lower thresholds apply when one replica replaces another, because the only cost is the move.
	minLatencyGainToMoveReplica = 0.020
	minLatencyGainToKeepMoved   = 0.005

	scaleDownDelay = time.Minute     // keeps a short pause in traffic from removing a replica
	minReplicaAge  = 2 * time.Minute // minimum lifetime of an on-demand replica

	replicaMovesPerMinute = 12 // rate limit on changes to one function's on-demand replicas
	replicaMoveBurst      = 8  // burst allowance for sudden load

	// MaxOptional is the maximum number of on-demand replicas per function.
	MaxOptional = 32
)

// scalingRound is one round of autoscaling for one function.
type scalingRound struct {
	*scalingState
	planner        *Planner
	fn             *perigee.Function
	view           *perigee.View
	rtts           *rttCache
	buffers        *draftBuffers
	now            time.Time
	skipDelays     bool // skip delays and rate limits to compute the steady state
	replicaChanges int

	bestNodePerRegion []replicaLocation  // the best available node in each region
	replicas          []replicaLocation  // replicas in the current plan
	minimumReplicas   []perigee.Optional // replicas that exist only to reach the minimum count
	totalLatency      float64            // total latency with the current plan
}

func (d *scalingRound) adjustReplicas() {
	d.refillMoveTokens()
	d.onDemandReplicas = slices.DeleteFunc(d.onDemandReplicas, func(c onDemandReplica) bool { return !d.canHost(c.Node) })
	d.recomputePlan()

	for len(d.onDemandReplicas) < MaxOptional && d.hasMoveAllowance() {
		improved := d.addBestReplica() || d.moveReplica()
		if !improved {
			break
		}
		d.recomputePlan()
	}
	for d.hasMoveAllowance() && d.dropWorstReplica() {
		d.recomputePlan()
	}
	d.updateLatencyGains()
}

// refillMoveTokens replenishes the token bucket that limits moves.
func (d *scalingRound) refillMoveTokens() {
	d.replicaMoveTokens = min(replicaMoveBurst, d.replicaMoveTokens+replicaMovesPerMinute*d.now.Sub(d.lastRefill).Minutes())
	d.lastRefill = d.now
}

func (d *scalingRound) hasMoveAllowance() bool { return d.skipDelays || d.replicaMoveTokens >= 1 }

// recordMove consumes a move token.
func (d *scalingRound) recordMove() {
	d.replicaMoveTokens--
	d.replicaChanges++
}

// canHost reports whether a node can host a replica of the function.
func (d *scalingRound) canHost(id perigee.NodeID) bool {
	p := d.view.Observed.Nodes[id]
	inService := p != nil && !d.view.Desired.Revoked[id] && p.Routable()
	if !inService || cannotRun(d.fn, p) {
		return false
	}
	_, ok := Allowed(d.fn.Policy(), p.NodeClaims, d.planner.regionCatalogue)
	return ok
}

// draftWithOnDemandReplicas returns the plan that would result from the given on-demand replicas.
func (d *scalingRound) draftWithOnDemandReplicas(list []perigee.Optional) *planDraft {
	return d.planner.draftPlanWithOnDemand(d.fn, d.buffers, list)
}

func replicaLocations(dr *planDraft) []replicaLocation {
	out := make([]replicaLocation, len(dr.replicas))
	for i, h := range dr.replicas {
		out[i] = replicaLocation{id: h.ID, region: h.Region, nearTargetRTT: dr.nearTarget.rttFrom(h.Peer), avoided: h.avoided}
	}
	return out
}

// recomputePlan recomputes the plan, its latency and the candidate nodes for the current on-demand replicas.
func (d *scalingRound) recomputePlan() {
	dr := d.draftWithOnDemandReplicas(d.replicaList())
	d.replicas = replicaLocations(dr)
	d.totalLatency = d.traffic.totalLatency(d.replicas, d.rtts)

	// With these reasons, the planner has chosen the node only to fill a minimum. An on-demand replica may displace such a
	// filler, so its node stays a candidate below, unlike the other nodes in the plan (selected).
	d.minimumReplicas = d.minimumReplicas[:0]
	filler := map[*eligibleNode]bool{}
	for _, h := range dr.replicas {
		switch h.reason {
		case ReasonSpread, ReasonWanted, ReasonNear, ReasonSurvives, ReasonForCallees:
			filler[h.eligibleNode] = true
			d.minimumReplicas = append(d.minimumReplicas, perigee.Optional{Node: h.ID})
		}
	}

	// A node is avoided if a called function would refuse its calls, so it can serve only requests that make none.
	outranks := func(a, b *eligibleNode) bool {
		if a.avoided != b.avoided {
			return b.avoided
		}
		return d.prefersNode(dr, a, b)
	}
	best := map[int32]*eligibleNode{}
	for i := range dr.nodes {
		s := &dr.nodes[i]
		servesNothing := s.avoided && !d.traffic.hasCallFreeRequests()
		if servesNothing || (s.selected && !filler[s]) {
			continue
		}
		if b := best[s.region]; b == nil || outranks(s, b) {
			best[s.region] = s
		}
	}

	d.bestNodePerRegion = d.bestNodePerRegion[:0]
	for _, s := range best {
		d.bestNodePerRegion = append(d.bestNodePerRegion, replicaLocation{
			id:            s.ID,
			region:        s.Region,
			nearTargetRTT: dr.nearTarget.rttFrom(s.Peer), // to the target of placement.near; 0 without one
			avoided:       s.avoided,
		})
	}

	// Map order is random, and ties between candidates must be broken the same way in every round.
	slices.SortFunc(d.bestNodePerRegion, func(a, b replicaLocation) int { return cmp.Compare(a.region, b.region) })
}

// prefersNode ranks two nodes in a region. It prefers a node that already has the revision, then the less used
// zone, the lower load and the higher rendezvous score.
func (d *scalingRound) prefersNode(dr *planDraft, a, b *eligibleNode) bool {
	rev := d.fn.Live.ID
	c := cmp.Or(
		cmp.Compare(b.Revisions[rev], a.Revisions[rev]),
		cmp.Compare(dr.replicasPerZone[a.zone], dr.replicasPerZone[b.zone]),
		cmp.Compare(log2Load(a.Peer), log2Load(b.Peer)),
	)
	return c < 0 || (c == 0 && a.winsTieBreak(b))
}

// log2Load returns a node's concurrent requests on a log2 scale.
func log2Load(p *perigee.Peer) (n int) {
	sum := uint64(0)
	for _, t := range p.Traffic {
		sum += uint64(t.Busy)
	}
	for ; sum >= 100; sum /= 2 {
		n++
	}
	return n
}

// addBestReplica adds the replica with the highest gain, if that reaches the threshold. It may displace a replica
// that exists only to reach the minimum count. If that replica also reduces latency, it is kept as an on-demand
// replica instead.
func (d *scalingRound) addBestReplica() bool {
	var best []perigee.Optional
	most, saves := 0.0, 0.0
	try := func(more ...perigee.Optional) {
		sites := replicaLocations(d.draftWithOnDemandReplicas(append(d.replicaList(), more...)))
		gain, grows := d.totalLatency-d.traffic.totalLatency(sites, d.rtts), len(sites)-len(d.replicas)
		if least := max(minLatencyGainToAddReplica*float64(grows), minLatencyGainToMoveReplica); gain >= least && gain-minLatencyGainToAddReplica*float64(grows) > most {
			best, most, saves = more, gain-minLatencyGainToAddReplica*float64(grows), gain
		}
	}
	for _, s := range d.bestNodePerRegion {
		one := perigee.Optional{Node: s.id}
		try(one)
		others := slices.DeleteFunc(slices.Clone(d.minimumReplicas), func(o perigee.Optional) bool { return o.Node == s.id })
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
	best[len(best)-1].Gain = secondsToMillis(saves)
	for _, o := range best {
		d.onDemandReplicas = append(d.onDemandReplicas, onDemandReplica{Optional: o, addedAt: d.now})
	}
	d.recordMove()
	return true
}

// moveReplica moves a replica older than minReplicaAge to a better node.
func (d *scalingRound) moveReplica() bool {
	at, best, most := -1, replicaLocation{}, minLatencyGainToMoveReplica
	for i := range d.onDemandReplicas {
		if !d.skipDelays && d.now.Sub(d.onDemandReplicas[i].addedAt) < minReplicaAge {
			continue
		}
		for _, s := range d.bestNodePerRegion {
			list := d.replicaList()
			list[i] = perigee.Optional{Node: s.id}
			if gain := d.totalLatency - d.traffic.totalLatency(replicaLocations(d.draftWithOnDemandReplicas(list)), d.rtts); gain >= most && (gain > most || at < 0) {
				at, best, most = i, s, gain
			}
		}
	}
	if at < 0 {
		return false
	}
	d.onDemandReplicas[at] = onDemandReplica{Optional: perigee.Optional{Node: best.id, Gain: secondsToMillis(most)}, addedAt: d.now}
	d.recordMove()
	return true
}

// dropWorstReplica removes the replica with the lowest gain, if the gain has stayed below the threshold and the
// remaining replicas are ready.
func (d *scalingRound) dropWorstReplica() bool {
	at, least := -1, minLatencyGainToKeepReplica
	for i := range d.onDemandReplicas {
		c := &d.onDemandReplicas[i]
		saves, alone := d.removalCost(i)
		limit := minLatencyGainToKeepReplica
		if alone {
			limit = minLatencyGainToKeepMoved
		}
		if saves >= limit || d.servesPastDemand(i) {
			c.lowGainSince = time.Time{}
			continue
		}
		if c.lowGainSince.IsZero() {
			c.lowGainSince = d.now
		}
		patient := d.now.Sub(c.lowGainSince) >= scaleDownDelay && d.now.Sub(c.addedAt) >= minReplicaAge && d.otherReplicasReady(i)
		if (d.skipDelays || patient) && saves < least {
			at, least = i, saves
		}
	}
	if at < 0 {
		return false
	}
	d.onDemandReplicas = slices.Delete(d.onDemandReplicas, at, at+1)
	d.recordMove()
	return true
}

// removalCost returns the added latency without the i-th on-demand replica, and whether another node would replace it
// to keep the minimum count.
func (d *scalingRound) removalCost(i int) (longer float64, another bool) {
	sites := replicaLocations(d.draftWithOnDemandReplicas(slices.Delete(d.replicaList(), i, i+1)))
	return d.traffic.totalLatency(sites, d.rtts) - d.totalLatency, len(sites) == len(d.replicas)
}

// otherReplicasReady reports whether all replicas but the i-th have the live revision (make before break). If the
// removal adds a replacement to the plan, the outgoing node itself waits for it.
func (d *scalingRound) otherReplicasReady(i int) bool {
	for _, s := range d.replicas {
		if s.id != d.onDemandReplicas[i].Node && d.view.Observed.Nodes[s.id].Revisions[d.fn.Live.ID] == perigee.Absent {
			return false
		}
	}
	return true
}

// updateLatencyGains refreshes each replica's advertised gain, ignoring changes of up to 25%.
func (d *scalingRound) updateLatencyGains() {
	for i := range d.onDemandReplicas {
		longer, _ := d.removalCost(i)
		c, gain := &d.onDemandReplicas[i], secondsToMillis(longer)
		if c.Gain == 0 || math.Abs(float64(gain)-float64(c.Gain)) > 0.25*float64(c.Gain) {
			c.Gain = gain
		}
	}
}

func secondsToMillis(seconds float64) uint32 {
	return uint32(math.Round(1000 * max(0, min(seconds, 1e6))))
}
