package placement

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Parameters of WarmShare.
const (
	warmSimNodeCount         = 6    // one per region
	warmSimFunctionCount     = 1000 // popularity follows Zipf's law with exponent 1
	maxLoadedFunctions       = warmSimFunctionCount / 5
	warmSimRequestsPerSecond = 200.0 // total requests per second, spread evenly over the regions
)

// loadedFunctions has the time of the last request to each function that a node has loaded.
type loadedFunctions map[int]time.Time

// WarmShare simulates an hour of traffic and returns the fraction of requests with a warm start. Each node has
// memory for a fifth of the functions. A request goes to the nearest warm replica, or else to the nearest
// replica. Nodes unload a function that has been idle for placement.KeepIdle, and evict the least recently used when
// memory is full. The initial deploy order is independent of popularity, and no policy keeps a function warm.
func WarmShare(r *rand.Rand) (share float64, requests int) {
	v := RandomCluster(r, warmSimNodeCount, 0)
	for _, p := range v.Observed.Nodes {
		p.Memory = 4 * perigee.GiB // all nodes have the same capacity
	}
	for i := range warmSimFunctionCount {
		fn := NewFunction(fmt.Sprintf("fn-%d", i), perigee.Policy{Warm: map[string]int{"eu": 0}})
		v.Desired.Functions[fn.Name] = fn
	}
	fleet := placement.NewFleet(v)
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	end := now.Add(time.Hour)
	pools := map[perigee.NodeID]loadedFunctions{}
	var entries []perigee.NodeID
	for id := range v.Observed.Nodes {
		pools[id] = loadedFunctions{}
		entries = append(entries, id)
	}
	slices.Sort(entries)
	replicas := make([][]perigee.NodeID, warmSimFunctionCount)
	for _, i := range r.Perm(warmSimFunctionCount) {
		replicas[i] = fleet.Plan(v.Desired.Functions[fmt.Sprintf("fn-%d", i)]).Replicas
		for _, id := range replicas[i] {
			pools[id].recordRequest(i, now)
		}
	}
	sums := make([]float64, warmSimFunctionCount) // cumulative Zipf weights
	sum := 0.0
	for i := range sums {
		sum += 1 / float64(i+1)
		sums[i] = sum
	}
	swept, warm := now, 0
	for ; now.Before(end); now = now.Add(time.Duration(-math.Log(1-r.Float64()) / warmSimRequestsPerSecond * float64(time.Second))) {
		if now.Sub(swept) >= time.Second {
			swept = now
			for _, p := range pools {
				p.unloadIdle(now)
			}
		}
		i, _ := slices.BinarySearch(sums, r.Float64()*sum)
		id, loaded := chooseReplica(replicas[i], i, pools, v, entries[r.IntN(len(entries))])
		if loaded {
			warm++
		}
		requests++
		pools[id].recordRequest(i, now)
	}
	return float64(warm) / float64(requests), requests
}

// chooseReplica returns the nearest warm replica, or the nearest replica if none is warm.
func chooseReplica(replicas []perigee.NodeID, i int, pools map[perigee.NodeID]loadedFunctions, v *perigee.View, entry perigee.NodeID) (best perigee.NodeID, loaded bool) {
	from, _ := v.Desired.Regions.Lookup(v.Observed.Nodes[entry].Region)
	var least time.Duration
	for _, id := range replicas {
		at, _ := v.Desired.Regions.Lookup(v.Observed.Nodes[id].Region)
		way := from.Point.EstimateRTT(at.Point)
		_, has := pools[id][i]
		if best == "" || (has && !loaded) || (has == loaded && way < least) {
			best, least, loaded = id, way, has
		}
	}
	return best, loaded
}

// recordRequest records a request and evicts a function if necessary.
func (p loadedFunctions) recordRequest(i int, now time.Time) {
	if _, ok := p[i]; !ok && len(p) >= maxLoadedFunctions {
		longest, at := time.Duration(-1), 0
		for k, last := range p {
			if idle := now.Sub(last); idle > longest || (idle == longest && k < at) {
				longest, at = idle, k
			}
		}
		delete(p, at)
	}
	p[i] = now
}

// unloadIdle unloads the functions that have had no recent request.
func (p loadedFunctions) unloadIdle(now time.Time) {
	for i, last := range p {
		if now.Sub(last) >= placement.KeepIdle {
			delete(p, i)
		}
	}
}
