package routing

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/replicastats"
)

// Policy names a load balancing algorithm.
type Policy string

// All policies skip ejected workers, as production does.
const (
	Production  Policy = "perigee"      // package placement
	Nearest     Policy = "nearest"      // ignores load
	LeastLoaded Policy = "least-loaded" // uses gossiped load; distance breaks ties
	PeakEWMA    Policy = "peak-ewma"    // the lower peak EWMA latency * (in flight + 1) of two random workers, as in Finagle and Linkerd
	Prequal     Policy = "prequal"      // probe-based hot/cold selection (arXiv 2312.10172), plus network latency
	Oracle      Policy = "oracle"       // the lowest expected latency, given perfect knowledge
)

// Policies returns all policies.
func Policies() []Policy {
	return []Policy{Production, Oracle, Prequal, PeakEWMA, LeastLoaded, Nearest}
}

// chooseWorkerFunc returns the index of the worker for a request.
type chooseWorkerFunc func(*gateway, *request) int

var policies = map[Policy]func(*world) chooseWorkerFunc{
	Production: func(w *world) chooseWorkerFunc { return w.chooseProduction },
	Nearest: func(w *world) chooseWorkerFunc {
		return w.lowestCost(func(g *gateway, i int) float64 { return float64(g.rtt[i]) })
	},
	LeastLoaded: func(w *world) chooseWorkerFunc { return w.lowestCost(w.gossipedLoad) },
	PeakEWMA:    func(w *world) chooseWorkerFunc { return w.choosePeakEWMA },
	Prequal:     func(w *world) chooseWorkerFunc { return w.choosePrequal },
	Oracle:      func(w *world) chooseWorkerFunc { return w.lowestCost(w.expectedLatency) },
}

// lowestCost returns a chooser that picks the candidate with the lowest cost.
func (w *world) lowestCost(cost func(*gateway, int) float64) chooseWorkerFunc {
	return func(g *gateway, r *request) int {
		return slices.MinFunc(w.eligibleWorkers(g, r), func(a, b int) int { return cmp.Compare(cost(g, a), cost(g, b)) })
	}
}

func (w *world) gossipedLoad(g *gateway, i int) float64 {
	return float64(w.workers[i].gossipedLoad.InFlight) + float64(g.rtt[i])/float64(time.Hour)
}

// expectedLatency returns the expected latency given a worker's actual state.
func (w *world) expectedLatency(g *gateway, i int) float64 {
	wk := w.workers[i]
	if wk.dead {
		return math.Inf(1)
	}
	mean := float64(w.cfg.Kind.mean()) * wk.slowdown
	ahead := wk.running + len(wk.queue) + wk.requestsInTransit
	return float64(g.rtt[i]) + mean + mean*float64(max(0, ahead+1-wk.concurrencyLimit))/float64(wk.concurrencyLimit)
}

// peakEWMADecayTime is the time constant of the peak EWMA.
const peakEWMADecayTime = 10 * time.Second

// updatePeakEWMA updates the peak EWMA. A higher latency replaces it immediately, and a lower one is weighted by the
// time since the last sample.
func (w *world) updatePeakEWMA(g *gateway, i int, took time.Duration) {
	weight := math.Exp(-float64(w.now-g.peakEWMAUpdated[i]) / float64(peakEWMADecayTime))
	g.peakEWMA[i] = max(float64(took), g.peakEWMA[i]*weight+float64(took)*(1-weight))
	g.peakEWMAUpdated[i] = w.now
}

func (w *world) choosePeakEWMA(g *gateway, r *request) int {
	two := w.eligibleWorkers(g, r)
	cost := func(i int) float64 {
		var f placement.Fact
		g.loadEstimates[i].Fill(&f)
		return max(g.peakEWMA[i], float64(g.rtt[i])) * float64(f.InFlight+1)
	}
	a, b := two[w.policyRand.IntN(len(two))], two[w.policyRand.IntN(len(two))]
	if cost(a) <= cost(b) {
		return a
	}
	return b
}

// loadProbe holds the load and latency that a worker reported.
type loadProbe struct {
	worker int
	at     time.Duration
	load   perigee.Load
}

const (
	probePoolSize          = 16
	maxProbeAge            = time.Second
	probesPerRequest       = 3
	prequalHotLoadQuantile = 0.84 // a worker is hot if its in-flight count exceeds this quantile of the pool
)

func (w *world) choosePrequal(g *gateway, r *request) int {
	offered := w.eligibleWorkers(g, r)
	for range probesPerRequest {
		i := offered[w.policyRand.IntN(len(offered))]
		w.after(g.rtt[i]/2, func() {
			if w.workers[i].dead {
				return
			}
			load := w.workers[i].load()
			w.after(g.rtt[i]/2, func() {
				g.prequalProbes = append(g.prequalProbes, loadProbe{i, w.now, load})
				if len(g.prequalProbes) > probePoolSize {
					g.prequalProbes = g.prequalProbes[1:]
				}
			})
		})
	}
	g.prequalProbes = slices.DeleteFunc(g.prequalProbes, func(p loadProbe) bool { return w.now-p.at > maxProbeAge || !slices.Contains(offered, p.worker) })
	if len(g.prequalProbes) == 0 {
		return offered[w.policyRand.IntN(len(offered))]
	}
	var busy []int
	for _, p := range g.prequalProbes {
		busy = append(busy, int(p.load.InFlight))
	}
	slices.Sort(busy)
	limit := busy[min(len(busy)-1, int(prequalHotLoadQuantile*float64(len(busy))))]
	latency := func(p loadProbe) time.Duration {
		return g.rtt[p.worker] + time.Duration(p.load.Service)*time.Microsecond*time.Duration(max(int(p.load.Slots), int(p.load.InFlight)+1))/time.Duration(p.load.Slots)
	}
	best := 0
	for k, p := range g.prequalProbes {
		hot, than := int(p.load.InFlight) > limit, int(g.prequalProbes[best].load.InFlight) > limit
		switch {
		case hot != than:
			if !hot {
				best = k
			}
		case hot && p.load.InFlight < g.prequalProbes[best].load.InFlight, !hot && latency(p) < latency(g.prequalProbes[best]):
			best = k
		}
	}
	to := g.prequalProbes[best].worker
	g.prequalProbes[best].load.InFlight++
	return to
}

const revisionID = perigee.RevisionID("a1b2c3d4e5f6")

// simulatedFunction is the only function in the simulation. It has no placement rules.
var simulatedFunction = &perigee.Function{Name: "f", Live: &perigee.Revision{ID: revisionID}}

// publishView gives the gateways a new View.
func (w *world) publishView() {
	v := &perigee.View{
		Desired:  &perigee.Desired{Regions: perigee.BuiltinRegions()},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
	}
	for _, wk := range w.workers {
		p := &perigee.Peer{State: perigee.NodeAlive}
		p.ID, p.Region, p.Load = wk.id, wk.region, wk.gossipedLoad
		p.Revisions = map[perigee.RevisionID]perigee.Warmth{revisionID: perigee.Warm}
		v.Observed.Nodes[p.ID] = p
	}
	for _, g := range w.gateways {
		g.view, g.routeCandidates = v, nil
	}
}

// chooseProduction routes like a real gateway: with precomputed choices for the first attempt and with Route for
// retries.
func (w *world) chooseProduction(g *gateway, r *request) int {
	now := w.time()
	fact := func(id perigee.NodeID) placement.Fact { return w.workerStats(g, w.workerIndex(id)) }
	entry := perigee.NodeID(g.region + "-gateway")
	var out [2]placement.Candidate
	g.plan = (replicastats.Plan{})
	if r.triedWorkers == nil {
		g.plan = g.stats.Plan(replicastats.Request{Safe: true}, now, w.policyRand.Float64())
		if g.routeCandidates == nil || w.now-g.candidatesUpdatedAt > time.Second {
			g.routeCandidates, g.candidatesUpdatedAt = placement.NewChoices(simulatedFunction, entry, g.region, g.view, fact, now), w.now
			g.workerIndexByCandidate = g.workerIndexByCandidate[:0]
			for i := range g.routeCandidates.Len() {
				g.workerIndexByCandidate = append(g.workerIndexByCandidate, w.workerIndex(g.routeCandidates.Node(i)))
			}
		}
		var room [placement.MaxCandidates]placement.Fact
		for i, k := range g.workerIndexByCandidate {
			room[i] = w.workerStats(g, k)
		}
		if n := g.routeCandidates.Pick(room[:len(g.workerIndexByCandidate)], now, w.policyRand.Float64(), out[:]); n > 0 {
			g.stats.Routed(&g.plan, out[:n], now)
			return w.workerIndex(out[0].Node)
		}
	}
	d := placement.Demand{Function: simulatedFunction, Entry: entry, Caller: g.region, Tried: map[perigee.NodeID]bool{}}
	for i := range r.triedWorkers {
		d.Tried[w.workers[i].id] = true
	}
	return w.workerIndex(placement.Route(d, g.view, fact, now, w.policyRand.Float64()).Candidates[0].Node)
}

func (w *world) workerStats(g *gateway, i int) placement.Fact {
	f := placement.Fact{RTT: g.rtt[i], Measured: true, EjectedUntil: g.ejections[i].Until(w.time())}
	g.loadEstimates[i].Fill(&f)
	g.stats.Fill(&f, w.workers[i].id, &g.plan, w.time())
	return f
}

func (w *world) workerIndex(id perigee.NodeID) int {
	return slices.IndexFunc(w.workers, func(wk *worker) bool { return wk.id == id })
}
