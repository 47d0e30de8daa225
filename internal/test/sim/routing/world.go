// Package routing compares the production routing policy with other load balancing algorithms in a multi-region
// cluster. It is a discrete-event simulation that is determined by its Config.
//
// There are six regions with the latencies of node/devcluster/wan, each with three gateways and two workers. Almost
// half of the requests enter in one region and must spill over. Each worker is three times slower for about a
// fifth of the time. Workers queue requests in FIFO order and reject none. They report their load with each
// acceptance and response, and twice a second by delayed gossip. Bandwidth, packet loss, cold starts and
// retries of started requests are not simulated.
package routing

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/devcluster/wan"
)

const (
	gatewaysPerRegion  = 3
	workersPerRegion   = 2
	busiestRegionShare = 0.45 // the first region's share of requests

	gossipInterval = 500 * time.Millisecond
	gossipDelay    = 250 * time.Millisecond

	warmUpDuration = 5 * time.Second // requests in this period are not counted
	drainTime      = 5 * time.Second // time to wait for responses after the last request

	acceptTimeout = 300 * time.Millisecond // fail over if a request is not accepted within this time or 3 round trips, whichever is longer
	silenceLimit  = 7 * time.Second        // how long the requests that a dead worker has accepted wait for it
)

// Regions returns the simulated regions, starting with the busiest.
func Regions() []perigee.Region { return []perigee.Region{"fra", "lon", "wdc", "dal", "tok", "syd"} }

// Config configures a simulation.
type Config struct {
	Seed     uint64
	Kind     Kind
	Policy   Policy
	Load     float64 // offered load as a fraction of the capacity with no slow nodes
	Duration time.Duration

	// From BurstAt, the busiest region receives twice as many requests for BurstDuration. Zero disables the burst.
	BurstAt, BurstDuration time.Duration
	// From OutageAt, the busiest region's workers are down for OutageDuration. Zero disables the outage.
	OutageAt, OutageDuration time.Duration
}

// Result is the outcome of a simulation.
type Result struct {
	Latencies []time.Duration // sorted in ascending order
	Failed    int             // requests that never got a response

	// ServedByRegion counts the requests that ran in each second and region. The second index follows the order of Regions.
	ServedByRegion [][]int
	// LatenciesBySecond holds the sorted latencies of the requests that began in each second.
	LatenciesBySecond [][]time.Duration
}

// world holds the state of a simulation. Separate random sources give every policy the same arrivals, service
// times and slowdowns.
type world struct {
	clock
	cfg          Config
	gateways     []*gateway
	workers      []*worker
	chooseWorker chooseWorkerFunc
	result       Result
	inFlight     int // requests in flight

	arrivalRand, slowdownRand, policyRand *rand.Rand
}

type request struct {
	gateway      *gateway
	began        time.Duration
	serviceTime  time.Duration // service time at normal speed
	triedWorkers map[int]bool  // workers that did not answer; nil = none
}

// Run runs a simulation.
func Run(cfg Config) Result {
	source := func(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(cfg.Seed, stream)) }
	w := &world{cfg: cfg, arrivalRand: source(1), slowdownRand: source(2), policyRand: source(3)}
	w.createNodes()
	w.chooseWorker = policies[cfg.Policy](w)
	w.gossip()
	w.clock.after(0, w.generateRequest)
	for _, wk := range w.workers {
		w.toggleSlowdownRandomly(wk)
	}
	if cfg.OutageAt > 0 {
		w.after(cfg.OutageAt, func() { w.setRegionDown(true) })
		w.after(cfg.OutageAt+cfg.OutageDuration, func() { w.setRegionDown(false) })
	}
	seconds := int(cfg.Duration/time.Second) + 1
	w.result.ServedByRegion, w.result.LatenciesBySecond = make([][]int, seconds), make([][]time.Duration, seconds)
	for i := range w.result.ServedByRegion {
		w.result.ServedByRegion[i] = make([]int, len(Regions()))
	}
	w.run(cfg.Duration + drainTime)
	slices.Sort(w.result.Latencies)
	for _, s := range w.result.LatenciesBySecond {
		slices.Sort(s)
	}
	w.result.Failed = w.inFlight
	return w.result
}

func (w *world) createNodes() {
	between := wan.PublishedRTTs().RTTFunc(perigee.BuiltinRegions())
	for _, code := range Regions() {
		for i := range workersPerRegion {
			w.workers = append(w.workers, &worker{
				id:               perigee.NodeID(fmt.Sprintf("%s-%d", code, i)),
				region:           code,
				concurrencyLimit: w.cfg.Kind.slots(),
				slowdown:         1,
			})
		}
	}
	for _, code := range Regions() {
		for range gatewaysPerRegion {
			w.gateways = append(w.gateways, newGateway(code, w.workers, between))
		}
	}
}

// toggleSlowdownRandomly randomly starts or ends a worker's slow period.
func (w *world) toggleSlowdownRandomly(wk *worker) {
	slow := wk.slowdown == 1 && w.slowdownRand.Float64() < 0.4
	wk.slowdown = 1
	if slow {
		wk.slowdown = w.cfg.Kind.slowdownFactor()
	}
	w.after(time.Duration((0.5+w.slowdownRand.Float64())*float64(2*time.Second)), func() { w.toggleSlowdownRandomly(wk) })
}

// setRegionDown kills or restarts the workers of the busiest region.
func (w *world) setRegionDown(dead bool) {
	for _, wk := range w.workers[:workersPerRegion] {
		has := wk.accepted
		wk.dead, wk.running, wk.queue, wk.accepted = dead, 0, nil, nil
		wk.incarnation++
		for _, t := range has {
			w.after(silenceLimit, func() { w.failOver(t) })
		}
	}
}

// gossip delivers each worker's current load to every gateway after a delay.
func (w *world) gossip() {
	rows := make([]perigee.Load, len(w.workers))
	for i, wk := range w.workers {
		rows[i] = wk.load()
		rows[i].Service = 0 // a node status has no per-function service time
	}
	publish := func() {
		for i, wk := range w.workers {
			wk.gossipedLoad = rows[i]
		}
		w.publishView()
	}
	if w.now == 0 {
		publish()
	} else {
		w.after(gossipDelay, publish)
	}
	w.after(gossipInterval, w.gossip)
}

// generateRequest generates a request and schedules the next one.
func (w *world) generateRequest() {
	if w.now >= w.cfg.Duration {
		return
	}
	// Draw the same random values for every request, so that the policy cannot affect later arrivals.
	near, first := w.arrivalRand.IntN(gatewaysPerRegion), w.arrivalRand.Float64() < busiestRegionShare
	far := gatewaysPerRegion + w.arrivalRand.IntN(len(w.gateways)-gatewaysPerRegion)
	r := &request{began: w.now, serviceTime: w.cfg.Kind.randomServiceTime(w.arrivalRand), gateway: w.gateways[far]}
	if first {
		r.gateway = w.gateways[near]
	}
	w.inFlight++
	w.send(r)
	rate := w.cfg.Load * float64(w.cfg.Kind.slots()*len(w.workers)) / w.cfg.Kind.mean().Seconds()
	if from := w.cfg.BurstAt; from > 0 && w.now >= from && w.now < from+w.cfg.BurstDuration && first {
		again := *r // a burst duplicates each request
		w.inFlight++
		w.send(&again)
	}
	w.after(time.Duration(w.arrivalRand.ExpFloat64()/rate*float64(time.Second)), w.generateRequest)
}
