package placement

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Calls summarizes one function's recent traffic across the cluster.
type Calls struct {
	Rates map[perigee.Region]float64 `json:"rates"` // requests per second, by entry region
	Busy  float64                    `json:"busy"`  // concurrent requests
	Slots int                        `json:"slots"` // concurrency capacity of one replica; 0 if unknown

	profile *Profile // nil if the function has none
	flows   []flow   // set by divideByRoute if a route follows its data
}

// CallsOf sums the traffic that nodes report for the functions selected by include, or for all if include is nil.
// Functions without traffic are omitted.
func CallsOf(v *perigee.View, include func(function string) bool) map[string]*Calls {
	out := map[string]*Calls{}
	slots := map[string][]int{}
	for _, p := range v.Observed.Nodes {
		if (p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect) || v.Desired.Revoked[p.ID] {
			continue
		}
		for name, t := range p.Traffic {
			if (include != nil && !include(name)) || v.Desired.Functions[name] == nil {
				continue
			}
			c := out[name]
			if c == nil {
				c = &Calls{Rates: map[perigee.Region]float64{}}
				out[name] = c
			}
			if t.Asked > 0 {
				c.Rates[p.Region] += float64(t.Asked) / 100
			}
			c.Busy += float64(t.Busy) / 100
			if t.Slots > 0 {
				slots[name] = append(slots[name], int(t.Slots))
			}
		}
	}
	for name, list := range slots {
		slices.Sort(list)
		out[name].Slots = list[len(list)/2]
	}
	return out
}

func (c *Calls) equal(o *Calls) bool {
	return c.Busy == o.Busy && c.Slots == o.Slots && c.profile == o.profile && maps.Equal(c.Rates, o.Rates)
}

const (
	// targetUtilization is the fraction of a replica's slots that can be busy before requests start to queue. Knative's
	// autoscaler uses the same target.
	targetUtilization = 0.7

	// overloadLatencyPenalty is the latency penalty for a request that no replica has capacity for.
	overloadLatencyPenalty = time.Second
)

// replicaLocation is a replica's location in the latency model.
type replicaLocation struct {
	id            perigee.NodeID
	region        perigee.Region
	nearTargetRTT time.Duration // round-trip time to the policy's near target
	avoided       bool          // see eligibleNode.avoided
}

// Waiting returns the total network latency of one second's requests, given these replicas. Lower is better.
func (c *Calls) Waiting(fn *perigee.Function, replicas []perigee.NodeID, v *perigee.View) time.Duration {
	t := currentNearTarget(fn, v)
	var sites []replicaLocation
	for _, id := range replicas {
		if p := v.Observed.Nodes[id]; p != nil {
			sites = append(sites, replicaLocation{id: id, region: p.Region, nearTargetRTT: t.rttFrom(p)})
		}
	}
	return time.Duration(c.totalLatency(sites, newRTTCache(v.Desired.Regions)) * float64(time.Second))
}

// rttCache caches estimated round-trip times between regions. It is not safe for concurrent use.
type rttCache struct {
	catalogue *perigee.Regions
	rtt       map[[2]perigee.Region]time.Duration
}

func newRTTCache(catalogue *perigee.Regions) *rttCache {
	return &rttCache{catalogue: catalogue, rtt: map[[2]perigee.Region]time.Duration{}}
}

func (w *rttCache) between(a, b perigee.Region) time.Duration {
	d, ok := w.rtt[[2]perigee.Region{a, b}]
	if !ok {
		d = estimateRTT(w.catalogue, a, b)
		w.rtt[[2]perigee.Region{a, b}] = d
	}
	return d
}

// totalLatency returns the summed latency, in seconds, of one second's requests if each goes to the fastest replica
// with spare capacity. By Little's law, this equals the average number of requests in transit.
func (c *Calls) totalLatency(sites []replicaLocation, w *rttCache) float64 {
	type leg struct {
		from, to int
		rtt      time.Duration
	}

	from := c.allFlows()
	total := 0.0
	left := make([]float64, len(from)) // requests per second not yet assigned to a replica
	nearest := make([]time.Duration, len(from))
	legs := make([]leg, 0, len(from)*len(sites))
	for i := range from {
		left[i] = from[i].rate
		total += left[i]

		// A flow that no replica may serve keeps this worst case: the longest way plus the longest time to its data.
		nearest[i] = farthestRTT
		if from[i].cost != nil {
			nearest[i] += from[i].cost.worst
		}
		for k := range sites {
			if sites[k].avoided && !from[i].callFree { // a called function would refuse this replica's calls
				continue
			}

			// This includes the time to the near target and to the data. A replica that the router would pass over gets more
			// than the worst case, so it is filled last.
			rtt := from[i].latencyOn(&sites[k], w)
			nearest[i] = min(nearest[i], rtt)
			legs = append(legs, leg{i, k, rtt})
		}
	}
	if total == 0 {
		return 0
	}

	slices.SortFunc(legs, func(a, b leg) int {
		return cmp.Or(cmp.Compare(a.rtt, b.rtt), cmp.Compare(a.from, b.from), cmp.Compare(a.to, b.to))
	})
	capacity := make([]float64, len(sites)) // spare capacity in requests per second
	for k := range capacity {
		capacity[k] = total // unlimited unless the capacity is known
		if c.Slots > 0 && c.Busy > 0 {
			// The total rate keeps c.Busy slots occupied, so each of a replica's slots serves total/c.Busy per second.
			capacity[k] = targetUtilization * float64(c.Slots) / c.Busy * total
		}
	}

	// Fill the shortest legs first. Requests that fit nowhere pay a penalty at their nearest replica.
	sum := 0.0
	for _, l := range legs {
		n := min(left[l.from], capacity[l.to])
		left[l.from] -= n
		capacity[l.to] -= n
		sum += n * l.rtt.Seconds()
	}
	for i, n := range left {
		sum += n * (nearest[i] + overloadLatencyPenalty).Seconds()
	}
	return sum
}
