package placement

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// RouteWorld simulates a function whose routes call databases. The production code learns the routes from noisy samples,
// plans the replicas and routes the requests. The oracle knows the true counts and distances.
type RouteWorld struct {
	*Simulation
	Databases []perigee.Region // where each database is; a test may move them
	Moves     int              // replicas added so far

	fn      *perigee.Function
	routes  []simulatedRoute
	detours map[[2]perigee.Region]float64 // true round-trip times relative to the estimates
	random  *rand.Rand
	learner routestats.Learner
	profile *placement.Profile
}

type simulatedRoute struct {
	path  string
	share float64
	trips []int // by database
}

// reportInterval is how often the simulated workers report, in ticks.
const reportInterval = 5

// NewRouteWorld generates a small cluster with a random policy, traffic, routes and databases.
func NewRouteWorld(r *rand.Rand) *RouteWorld {
	v, fn := smallCluster(r)
	w := &RouteWorld{Simulation: NewSimulation(v), fn: fn, random: r, detours: map[[2]perigee.Region]float64{}}
	w.Profile = func(string) *placement.Profile { return w.profile }
	nodes := v.Observed.ByID()
	for _, n := range nodes {
		if t, ok := n.Traffic[fn.Name]; ok {
			n.Traffic[fn.Name] = perigee.Traffic{Asked: t.Asked} // capacity is the subject of ExtraCostOverOptimum
		}
	}
	for range 1 + r.IntN(2) {
		w.Databases = append(w.Databases, nodes[r.IntN(len(nodes))].Region)
	}
	count := 2 + r.IntN(3)
	for i := range count {
		route := simulatedRoute{path: "/" + string(rune('a'+i)), share: 1 / float64(count)}
		for range w.Databases {
			route.trips = append(route.trips, min(i, 1)*r.IntN(7)) // the first route needs no data
		}
		w.routes = append(w.routes, route)
	}
	return w
}

// rtt returns the true round-trip time, which is within 15 % of the estimate.
func (w *RouteWorld) rtt(a, b perigee.Region) time.Duration {
	pair := [2]perigee.Region{min(a, b), max(a, b)}
	if w.detours[pair] == 0 {
		w.detours[pair] = 0.85 + 0.3*w.random.Float64()
	}
	return time.Duration(w.detours[pair] * float64(placement.Away(w.View, a, &perigee.Peer{NodeClaims: perigee.NodeClaims{Region: b}})))
}

func databaseName(i int) string { return fmt.Sprintf("host:db%d.example.com:5432", i) }

// Run advances the simulation by a number of seconds.
func (w *RouteWorld) Run(seconds int) {
	for i := range seconds {
		if i%reportInterval == 0 {
			w.measure()
		}
		before := w.Fleet.Plan(w.fn).Replicas
		w.Tick()
		for _, id := range w.Fleet.Plan(w.fn).Replicas {
			if !slices.Contains(before, id) {
				w.Moves++
			}
		}
	}
}

// measure updates the profile. A request makes one round trip more or less at random, and distances jitter by 10 %.
func (w *RouteWorld) measure() {
	var batch routestats.Batch
	distances := map[string]map[perigee.NodeID]time.Duration{}
	for _, n := range w.View.Observed.ByID() {
		for _, route := range w.routes {
			if n.Traffic[w.fn.Name].Asked > 0 {
				w.sample(&batch, route, n)
			}
		}
		if _, ok := placement.Allowed(w.fn.Policy(), n.NodeClaims, w.View.Desired.Regions); !ok {
			continue
		}
		for i, region := range w.Databases {
			if distances[databaseName(i)] == nil {
				distances[databaseName(i)] = map[perigee.NodeID]time.Duration{}
			}
			distances[databaseName(i)][n.ID] = time.Duration((1 + 0.1*w.random.Float64()) * float64(w.rtt(n.Region, region)))
		}
	}
	samples := batch.Take()
	slices.SortFunc(samples, func(a, b routestats.Sample) int {
		return slices.Compare([]string{a.Route, string(a.From)}, []string{b.Route, string(b.From)})
	})
	w.learner.Add(samples, w.Now)
	p := &placement.Profile{Routes: w.learner.Routes(w.Now), Distances: distances}
	p.Settle(w.profile)
	w.profile = p
}

// sample adds a fiftieth of a gateway's requests for a route, and at least one.
func (w *RouteWorld) sample(batch *routestats.Batch, route simulatedRoute, gateway *perigee.Peer) {
	for range 1 + int(float64(gateway.Traffic[w.fn.Name].Asked)/100*route.share*reportInterval/50) {
		steps := map[string]int{}
		for i, n := range route.trips {
			if n > 0 {
				steps[databaseName(i)] = n - 1 + w.random.IntN(3)
			}
		}
		path := fmt.Sprint(route.path, "/", w.random.Uint32())
		batch.Add(routestats.Request{
			Method: "GET",
			Path:   path,
			Class:  placement.RouteClass{From: gateway.Region},
			Steps:  steps,
		}, nil)
	}
}

// trueLatency returns the network time of a request that runs on a node.
func (w *RouteWorld) trueLatency(route simulatedRoute, gateway, node *perigee.Peer) time.Duration {
	d := w.rtt(gateway.Region, node.Region)
	for i, n := range route.trips {
		d += time.Duration(n) * w.rtt(node.Region, w.Databases[i])
	}
	return d
}

// cost returns the latency of one second's requests and the cost of the replicas, given the latency of each request.
func (w *RouteWorld) cost(gateways []*perigee.Peer, replicas int, latency func(simulatedRoute, *perigee.Peer) time.Duration) float64 {
	sum := float64(time.Duration(replicas) * replicaCostAsLatency)
	for _, gateway := range gateways {
		for _, route := range w.routes {
			sum += float64(gateway.Traffic[w.fn.Name].Asked) / 100 * route.share * float64(latency(route, gateway))
		}
	}
	return sum
}

// ExtraCost returns the relative extra cost of the current replicas and routing over the oracle's, which tries every
// permitted set of replicas. It also returns the extra cost of routing to the same replicas without a profile.
func (w *RouteWorld) ExtraCost() (extra, withoutProfile float64, err error) {
	nodes := w.View.Observed.Nodes
	gateways := slices.DeleteFunc(w.View.Observed.ByID(), func(n *perigee.Peer) bool { return n.Traffic[w.fn.Name].Asked == 0 })
	replicas := w.Fleet.Plan(w.fn).Replicas
	if !satisfiesPolicy(w.fn.Policy(), replicas, w.View) {
		return 0, 0, fmt.Errorf("replicas %v do not satisfy policy %+v", replicas, *w.fn.Policy())
	}
	routed := func(costs []placement.RouteCost) float64 {
		return w.cost(gateways, len(replicas), func(route simulatedRoute, gateway *perigee.Peer) time.Duration {
			var cost *placement.RouteCost
			if i := slices.IndexFunc(costs, func(c placement.RouteCost) bool { return c.Route == "GET "+route.path+"/*" }); i >= 0 {
				cost = &costs[i]
			}
			fact := func(id perigee.NodeID) placement.Fact {
				return placement.Fact{RTT: w.rtt(gateway.Region, nodes[id].Region), Measured: true, Target: cost.On(id)}
			}
			node := nodes[placement.Route(placement.Demand{Function: w.fn, Entry: gateway.ID}, w.View, fact, w.Now, w.random.Float64()).Candidates[0].Node]
			if rule, ok := placement.Allowed(w.fn.Policy(), node.NodeClaims, w.View.Desired.Regions); !ok {
				err = fmt.Errorf("a request ran on %s despite %s", node.ID, rule)
			}
			return w.trueLatency(route, gateway, node)
		})
	}
	best, ids := math.Inf(1), slices.Sorted(maps.Keys(nodes))
	for set := range 1 << len(ids) {
		var chosen []perigee.NodeID
		for i, id := range ids {
			if set&(1<<i) != 0 {
				chosen = append(chosen, id)
			}
		}
		if !satisfiesPolicy(w.fn.Policy(), chosen, w.View) {
			continue
		}
		best = min(best, w.cost(gateways, len(chosen), func(route simulatedRoute, gateway *perigee.Peer) time.Duration {
			fastest := time.Duration(math.MaxInt64)
			for _, id := range chosen {
				fastest = min(fastest, w.trueLatency(route, gateway, nodes[id]))
			}
			return fastest
		}))
	}
	extra, withoutProfile = routed(w.profile.Costs(w.fn, w.View))/best-1, routed(nil)/best-1
	return extra, withoutProfile, err
}
