// Package routing compares the production routing policy with other load balancing algorithms in a multi-region
// cluster. It is a discrete-event simulation that is determined by its Config.
//
// There are six regions with the latencies of internal/wan, each with three gateways and two workers. Almost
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
	"github.com/perigee-edge/perigee/internal/wan"
)

const (
	gatewaysPerRegion = 3
	workersPerRegion  = 2
	busyShare         = 0.45 // the first region's share of requests

	gossipEvery = 500 * time.Millisecond
	gossipTakes = 250 * time.Millisecond

	warmUp = 5 * time.Second // requests in this period are not counted
	settle = 5 * time.Second // time to wait for responses after the last request

	acceptTimeout = 300 * time.Millisecond // fail over if a request is not accepted within this time or 3 round trips, whichever is longer
)

// Regions returns the simulated regions, starting with the busiest.
func Regions() []perigee.Region { return []perigee.Region{"fra", "lon", "wdc", "dal", "tok", "syd"} }

// Config configures a simulation.
type Config struct {
	Seed   uint64
	Kind   Kind
	Policy Policy
	Load   float64 // the share of all slots that would be in use if no node were ever slow
	Length time.Duration

	// BurstAt is when twice as many requests enter the busy region, for BurstFor; 0 = never.
	BurstAt, BurstFor time.Duration
	// LossAt is when the workers of the busy region die, for LossFor; 0 = never.
	LossAt, LossFor time.Duration
}

// Result is the outcome of a simulation.
type Result struct {
	Took   []time.Duration // how long each request took, sorted
	Failed int             // requests that never got a response

	// Served is how many requests ran in each region, in the order of Regions, in each second.
	Served [][]int
	// Slices holds the sorted latencies of the requests that began in each second.
	Slices [][]time.Duration
}

// world holds the state of a simulation. Separate random sources give every policy the same arrivals, service
// times and slowdowns.
type world struct {
	clock
	cfg      Config
	gateways []*gateway
	workers  []*worker
	choose   chooser
	result   Result
	out      int // requests in flight

	arrivals, weather, choices *rand.Rand
}

type request struct {
	gateway *gateway
	began   time.Duration
	length  time.Duration // service time at normal speed
	tried   map[int]bool  // workers that did not answer; nil = none
}

// Run runs a simulation.
func Run(cfg Config) Result {
	source := func(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(cfg.Seed, stream)) }
	w := &world{cfg: cfg, arrivals: source(1), weather: source(2), choices: source(3)}
	w.build()
	w.choose = policies[cfg.Policy](w)
	w.gossip()
	w.clock.after(0, w.arrive)
	for _, wk := range w.workers {
		w.varySpeed(wk)
	}
	if cfg.LossAt > 0 {
		w.after(cfg.LossAt, func() { w.setRegionDown(true) })
		w.after(cfg.LossAt+cfg.LossFor, func() { w.setRegionDown(false) })
	}
	seconds := int(cfg.Length/time.Second) + 1
	w.result.Served, w.result.Slices = make([][]int, seconds), make([][]time.Duration, seconds)
	for i := range w.result.Served {
		w.result.Served[i] = make([]int, len(Regions()))
	}
	w.run(cfg.Length + settle)
	slices.Sort(w.result.Took)
	for _, s := range w.result.Slices {
		slices.Sort(s)
	}
	w.result.Failed = w.out
	return w.result
}

func (w *world) build() {
	between := wan.Published().Between(perigee.BuiltinRegions())
	for _, code := range Regions() {
		for i := range workersPerRegion {
			w.workers = append(w.workers, &worker{
				id: perigee.NodeID(fmt.Sprintf("%s-%d", code, i)), region: code, slots: w.cfg.Kind.slots(), slow: 1,
			})
		}
	}
	for _, code := range Regions() {
		for range gatewaysPerRegion {
			w.gateways = append(w.gateways, newGateway(code, w.workers, between))
		}
	}
}

// varySpeed randomly starts or ends a worker's slow period.
func (w *world) varySpeed(wk *worker) {
	slow := wk.slow == 1 && w.weather.Float64() < 0.4
	wk.slow = 1
	if slow {
		wk.slow = w.cfg.Kind.slowness()
	}
	w.after(time.Duration((0.5+w.weather.Float64())*float64(2*time.Second)), func() { w.varySpeed(wk) })
}

// setRegionDown kills the workers of the busy region, or brings them back.
func (w *world) setRegionDown(dead bool) {
	for _, wk := range w.workers[:workersPerRegion] {
		has := wk.has
		wk.dead, wk.running, wk.queue, wk.has = dead, 0, nil, nil
		wk.life++
		for _, t := range has {
			w.after(t.acceptTimeout(), func() { w.failOver(t) })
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
			wk.row = rows[i]
		}
		w.publish()
	}
	if w.now == 0 {
		publish()
	} else {
		w.after(gossipTakes, publish)
	}
	w.after(gossipEvery, w.gossip)
}

// arrive generates a request and schedules the next one.
func (w *world) arrive() {
	if w.now >= w.cfg.Length {
		return
	}
	// Draw the same random values for every request, so that the policy cannot affect later arrivals.
	near, first := w.arrivals.IntN(gatewaysPerRegion), w.arrivals.Float64() < busyShare
	far := gatewaysPerRegion + w.arrivals.IntN(len(w.gateways)-gatewaysPerRegion)
	r := &request{began: w.now, length: w.cfg.Kind.draw(w.arrivals), gateway: w.gateways[far]}
	if first {
		r.gateway = w.gateways[near]
	}
	w.out++
	w.send(r)
	rate := w.cfg.Load * float64(w.cfg.Kind.slots()*len(w.workers)) / w.cfg.Kind.mean().Seconds()
	if from := w.cfg.BurstAt; from > 0 && w.now >= from && w.now < from+w.cfg.BurstFor && first {
		again := *r // a burst duplicates each request
		w.out++
		w.send(&again)
	}
	w.after(time.Duration(w.arrivals.ExpFloat64()/rate*float64(time.Second)), w.arrive)
}
