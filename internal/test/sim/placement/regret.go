package placement

import (
	"fmt"
	"maps"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// replicaCostAsLatency is the cost of a replica, expressed as client waiting time per second. It equals the saving at
// which the planner adds a replica.
const replicaCostAsLatency = time.Duration(placement.EnterGain) * time.Millisecond

// ExtraCostOverOptimum simulates a small cluster for ten minutes and returns the plan's relative extra cost over the optimum,
// which it finds by exhaustive search. The cost is client latency plus the cost of the replicas.
func ExtraCostOverOptimum(r *rand.Rand) (float64, error) {
	v, fn := smallCluster(r)
	c := NewSimulation(v)
	for range 600 {
		c.Tick()
	}
	calls := placement.CallsOf(c.View, nil)[fn.Name]
	cost := func(replicas []perigee.NodeID) float64 {
		return float64(calls.Waiting(fn, replicas, c.View) + time.Duration(len(replicas))*replicaCostAsLatency)
	}
	got := c.Fleet.Plan(fn)
	best := math.Inf(1)
	ids := slices.Sorted(maps.Keys(v.Observed.Nodes))
	for set := range uint(1) << len(ids) {
		var replicas []perigee.NodeID
		for i, id := range ids {
			if set&(1<<i) != 0 {
				replicas = append(replicas, id)
			}
		}
		if len(replicas) == bits.OnesCount(set) && satisfiesPolicy(fn.Policy(), replicas, v) {
			best = min(best, cost(replicas))
		}
	}
	if !satisfiesPolicy(fn.Policy(), got.Replicas, v) || math.IsInf(best, 1) {
		return 0, fmt.Errorf("replicas %v do not satisfy policy %+v", got.Replicas, *fn.Policy())
	}
	return cost(got.Replicas)/best - 1, nil
}

// smallCluster generates eight nodes and one function with demand from random regions.
func smallCluster(r *rand.Rand) (*perigee.View, *perigee.Function) {
	catalogue := perigee.BuiltinRegions()
	all := catalogue.All()
	r.Shuffle(len(all), func(i, k int) { all[i], all[k] = all[k], all[i] })
	places := all[:3+r.IntN(5)]
	v := &perigee.View{Desired: &perigee.Desired{Regions: catalogue}, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}}
	var ids []perigee.NodeID
	for i := range 8 {
		p := &perigee.Peer{State: perigee.NodeAlive}
		p.Region, p.Zone = places[i%len(places)].Code, string(rune('a'+i/len(places)))
		p.ID = perigee.NodeID(fmt.Sprintf("%s-%d", p.Region, i/len(places)+1))
		p.Node = p.ID
		v.Observed.Nodes[p.ID] = p
		ids = append(ids, p.ID)
	}
	slots := uint32(r.IntN(2) * 8)
	for range 1 + r.IntN(6) {
		asked := math.Pow(10, 1+3*r.Float64()) // 0.1 to 100 requests per second, in hundredths
		p := v.Observed.Nodes[ids[r.IntN(len(ids))]]
		p.Traffic = map[string]perigee.Traffic{"hello": {Asked: uint32(asked), Busy: uint32(asked * 0.2 * r.Float64()), Slots: slots}}
	}
	var p perigee.Policy
	somewhere := func() string { return string(places[r.IntN(len(places))].Code) }
	switch r.IntN(8) {
	case 0:
		p.Pin = []string{somewhere(), somewhere()}
	case 1:
		p.Max = 2 + r.IntN(2)
	case 2:
		p.Survive = perigee.SurviveRegion
	case 3:
		p.Warm = map[string]int{somewhere(): 1}
	case 4:
		p.Forbid = []string{somewhere()}
	case 5:
		p.Max, p.Survive = 3, perigee.SurviveRegion
	}
	if len(p.Pin) == 2 && p.Pin[0] == p.Pin[1] {
		p.Pin = p.Pin[:1]
	}
	fn := NewFunction("hello", p)
	v.Desired.Functions = map[string]*perigee.Function{fn.Name: fn}
	return v, fn
}

// satisfiesPolicy reports whether the replicas satisfy the policy, assuming that all nodes are healthy.
func satisfiesPolicy(p *perigee.Policy, replicas []perigee.NodeID, v *perigee.View) bool {
	allowed, in := 0, map[perigee.Region]int{}
	for id, n := range v.Observed.Nodes {
		_, ok := placement.Allowed(p, n.NodeClaims, v.Desired.Regions)
		if ok {
			allowed++
		}
		if slices.Contains(replicas, id) {
			if !ok {
				return false
			}
			in[n.Region]++
		}
	}
	for _, place := range p.Pin {
		if in[perigee.Region(place)] == 0 {
			return false
		}
	}
	for place, n := range p.Warm {
		if in[perigee.Region(place)] < n {
			return false
		}
	}
	return len(replicas) >= min(placement.BaseReplicas, allowed) && (p.Max == 0 || len(replicas) <= p.Max) &&
		(p.Survive != perigee.SurviveRegion || len(in) >= 2)
}
