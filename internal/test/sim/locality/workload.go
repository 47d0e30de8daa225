// Package locality simulates how gateways choose regions, and compares the result with near = "client" and an oracle.
//
// The predictions (placement.Profile), the ranking (placement.Route) and the decisions (replicastats.Class) are the real
// code. The counts are averaged over all hosts and entry regions, so that many proposals are wrong. Every node is an idle,
// warm replica: the autoscaler and ejections take no part.
package locality

import (
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/replicastats"
)

// workload is one route on a random cluster with one node in each region. A node has the name of its region.
type workload struct {
	rand    *rand.Rand
	view    *perigee.View
	fn      *perigee.Function
	regions []perigee.Region
	classes []*class

	safe      bool
	behindCDN bool                       // handshakes are quick from everywhere
	work      time.Duration              // the mean time that does not depend on the region
	noise     float64                    // the standard deviation of its logarithm
	notFound  float64                    // the share of requests that get 404 everywhere, as a scanner's do
	refused   map[perigee.Region]float64 // the share of requests that the origin refuses
	patience  time.Duration              // after which clients give up
	clients   uint64
}

// class is the traffic of one host and entry region, with or without credentials.
type class struct {
	entry, data perigee.Region
	credentials bool
	rate        float64 // per second
	trips       int
	withData    float64 // the share of requests that make the round trips
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func newWorkload(seed uint64) *workload {
	r := rand.New(rand.NewPCG(seed, 1))
	all := []perigee.Region{"fra", "lon", "wdc", "dal", "syd", "tok", "sao"}
	r.Shuffle(len(all), func(i, k int) { all[i], all[k] = all[k], all[i] })
	w := &workload{
		rand:      r,
		view:      &perigee.View{Desired: &perigee.Desired{Regions: perigee.BuiltinRegions()}, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}},
		fn:        &perigee.Function{Name: "shop", Live: &perigee.Revision{ID: "r"}},
		regions:   all[:3+r.IntN(4)],
		safe:      r.IntN(4) > 0,
		behindCDN: r.IntN(5) == 0,
		work:      oneOf[time.Duration](r, 2, 10, 50, 200, 1000) * time.Millisecond,
		noise:     oneOf(r, 0.1, 0.3, 0.6),
		notFound:  oneOf(r, 0, 0, 0.02, 0.2),
		refused:   map[perigee.Region]float64{},
		patience:  oneOf[time.Duration](r, 5, 30) * time.Second,
		clients:   oneOf[uint64](r, 1, 5, 1000),
	}
	for _, region := range w.regions {
		p := &perigee.Peer{State: perigee.NodeAlive}
		p.ID, p.Region, p.Revisions = perigee.NodeID(region), region, map[perigee.RevisionID]perigee.Warmth{"r": perigee.Warm}
		w.view.Observed.Nodes[p.ID] = p
	}
	w.refused[oneOf(r, w.regions...)] = oneOf(r, 0, 0, 0, 0, 0.3, 1, 1)
	trips, withData, visitorTrips := oneOf(r, 2, 3, 5, 10, 60), oneOf(r, 1, 1, 1, 0.5, 0.2), oneOf(r, 0, 1, 3)
	for range 1 + r.IntN(3) { // hosts
		data := oneOf(r, w.regions...)
		for _, i := range r.Perm(len(w.regions))[:1+r.IntN(2)] {
			w.classes = append(w.classes,
				&class{
					entry:       w.regions[i],
					data:        data,
					credentials: true,
					rate:        oneOf(r, 0.05, 0.3, 1, 3),
					trips:       trips,
					withData:    withData,
				},
				&class{entry: w.regions[i], data: data, rate: oneOf(r, 0.05, 0.3, 1, 3), trips: visitorTrips, withData: 1})
		}
	}
	return w
}

func (w *workload) rtt(a, b perigee.Region) time.Duration {
	return placement.Away(w.view, a, w.view.Observed.Nodes[perigee.NodeID(b)])
}

// cost returns the prediction for the requests with or without credentials.
func (w *workload) cost(credentials bool) *placement.RouteCost {
	classes := slices.DeleteFunc(slices.Clone(w.classes), func(c *class) bool { return c.credentials != credentials })
	total := 0.0
	for _, c := range classes {
		total += c.rate
	}
	p := placement.Profile{Routes: []placement.RouteProfile{{Name: "GET /"}}, Distances: map[string]map[perigee.NodeID]time.Duration{}}
	for _, c := range classes {
		to := "host:" + string(c.data) + ":443"
		p.Routes[0].Trips = append(p.Routes[0].Trips, placement.RoundTrips{To: []string{to}, Count: float64(c.trips) * c.withData * c.rate / total})
		p.Distances[to] = map[perigee.NodeID]time.Duration{}
		for _, region := range w.regions {
			d := w.rtt(region, c.data)
			if w.behindCDN {
				d = 2 * time.Millisecond
			}
			p.Distances[to][perigee.NodeID(region)] = d
		}
	}
	if costs := p.Costs(w.fn, w.view); costs != nil {
		return &costs[0]
	}
	return nil
}

// site is a region as the requests of one class experience it.
type site struct {
	region          perigee.Region
	way, toData     time.Duration
	refused         float64
	latency, errors float64 // the true mean in milliseconds, and the true share
}

// sites returns the ranked options of a class, and what happens to requests that use them.
func (w *workload) sites(c *class, cost *placement.RouteCost) (options []replicastats.Option, sites []site) {
	fact := func(id perigee.NodeID) placement.Fact { return placement.Fact{Target: cost.On(id)} }
	for _, n := range placement.Route(placement.Demand{Function: w.fn, Entry: perigee.NodeID(c.entry)}, w.view, fact, time.Time{}, 0).Candidates {
		s := site{region: n.Region, way: n.Score.Way, toData: w.rtt(n.Region, c.data), refused: w.refused[n.Region]}
		const samples = 1000
		same := rand.New(rand.NewPCG(1, 1)) // every site gets the same requests
		for range samples {
			res := w.respond(c, &s, same)
			s.latency += res.Time.Seconds() * 1000 / samples
			if res.Status != replicastats.Answered {
				s.errors += 1.0 / samples
			}
		}
		options = append(options, replicastats.Option{Region: n.Region, Way: n.Score.Way, Data: n.Score.Target, Ready: true})
		sites = append(sites, s)
	}
	return options, sites
}

func (w *workload) respond(c *class, s *site, r *rand.Rand) replicastats.Response {
	notFound, calls, refused := r.Float64() < w.notFound, r.Float64() < c.withData && c.trips > 0, r.Float64() < s.refused
	work := time.Duration(float64(w.work) * math.Exp(w.noise*r.NormFloat64()-w.noise*w.noise/2))
	res := replicastats.Response{Node: perigee.NodeID(s.region), Region: s.region, Time: s.way + work}
	switch {
	case notFound:
		res.Status, res.Time = replicastats.StatusOf(http.StatusNotFound), s.way+time.Millisecond
	case calls && refused:
		res.Status, res.Time = replicastats.StatusOf(http.StatusForbidden), s.way+s.toData
	case calls:
		res.Time += time.Duration(c.trips) * s.toData
	}
	if res.Time > w.patience {
		res.Status, res.Time = replicastats.Unanswered, w.patience
	}
	return res
}
