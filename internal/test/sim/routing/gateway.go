package routing

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/replicastats"
)

// gateway is an entry node. Its per-worker slices are indexed like the list of workers.
type gateway struct {
	region          perigee.Region
	rtt             []time.Duration
	loadEstimates   []placement.Ledger
	ejections       []placement.Ejection
	peakEWMA        []float64 // average latency in nanoseconds, for PeakEWMA
	peakEWMAUpdated []time.Duration
	prequalProbes   []loadProbe // recent load reports from workers, for the Prequal policy

	stats                  replicastats.Tracker
	plan                   replicastats.Plan // of the request that is being routed
	view                   *perigee.View
	routeCandidates        *placement.Choices
	workerIndexByCandidate []int // maps each replica in the router's precomputed candidate list to an index into the workers
	candidatesUpdatedAt    time.Duration
}

func newGateway(code perigee.Region, workers []*worker, between func(a, b perigee.Region) time.Duration) *gateway {
	n := len(workers)
	g := &gateway{
		region:          code,
		loadEstimates:   make([]placement.Ledger, n),
		ejections:       make([]placement.Ejection, n),
		peakEWMA:        make([]float64, n),
		peakEWMAUpdated: make([]time.Duration, n),
	}
	for _, wk := range workers {
		g.rtt = append(g.rtt, between(code, wk.region))
	}
	return g
}

// requestAttempt is one request sent to one worker.
type requestAttempt struct {
	*request
	workerIndex        int
	sentAt             time.Duration
	testsEjectedWorker bool // the request tests whether a worker that was excluded after failures has recovered
	plan               replicastats.Plan
	took               time.Duration // on the worker
	accepted           bool
	finished           bool
}

func (t *requestAttempt) rtt() time.Duration { return t.gateway.rtt[t.workerIndex] }

// acceptTimeout is how long a gateway waits for a worker to accept.
func (t *requestAttempt) acceptTimeout() time.Duration { return max(acceptTimeout, 3*t.rtt()) }

// eligibleWorkers returns the candidate workers. It prefers those that are neither tried nor ejected, then any untried
// ones, then all.
func (w *world) eligibleWorkers(g *gateway, r *request) []int {
	var good, some, all []int
	for i := range w.workers {
		all = append(all, i)
		if !r.triedWorkers[i] {
			some = append(some, i)
			if !g.ejections[i].Until(w.time()).After(w.time()) {
				good = append(good, i)
			}
		}
	}
	switch {
	case len(good) > 0:
		return good
	case len(some) > 0:
		return some
	}
	return all
}

// send sends a request to the worker that the policy chooses.
func (w *world) send(r *request) {
	g := r.gateway
	t := &requestAttempt{request: r, workerIndex: w.chooseWorker(g, r), sentAt: w.now}
	t.plan = g.plan
	t.testsEjectedWorker, _ = g.ejections[t.workerIndex].Begin(w.time(), true)
	g.loadEstimates[t.workerIndex].Sent()
	wk := w.workers[t.workerIndex]
	wk.requestsInTransit++
	w.after(t.rtt()/2, func() {
		wk.requestsInTransit--
		w.accept(wk, t)
	})
	w.after(t.acceptTimeout(), func() {
		if !t.accepted {
			w.failOver(t)
		}
	})
}

// accept handles a request's arrival at a worker.
func (w *world) accept(wk *worker, t *requestAttempt) {
	if wk.dead {
		return
	}
	report := wk.load()
	report.InFlight++
	w.after(t.rtt()/2, func() {
		if t.finished {
			return
		}
		t.accepted = true
		t.gateway.loadEstimates[t.workerIndex].Accepted()
		t.gateway.loadEstimates[t.workerIndex].Reported(report, w.time())
		t.gateway.ejections[t.workerIndex].Lives()
	})
	wk.accepted = append(wk.accepted, t)
	if wk.running < wk.concurrencyLimit {
		w.start(wk, t)
	} else {
		wk.queue = append(wk.queue, t)
	}
}

func (w *world) start(wk *worker, t *requestAttempt) {
	wk.running++
	life, took := wk.incarnation, time.Duration(float64(t.serviceTime)*wk.slowdown)
	w.after(took, func() {
		if wk.incarnation != life {
			return
		}
		wk.running--
		wk.accepted = slices.DeleteFunc(wk.accepted, func(x *requestAttempt) bool { return x == t })
		wk.updateMedian(took)
		t.took = took
		w.countServed(wk)
		if len(wk.queue) > 0 {
			next := wk.queue[0]
			wk.queue = wk.queue[1:]
			w.start(wk, next)
		}
		report := wk.load()
		w.after(t.rtt()/2, func() { w.complete(t, report) })
	})
}

// complete records a completed request.
func (w *world) complete(t *requestAttempt, report perigee.Load) {
	if t.finished {
		return
	}
	t.finished = true
	g := t.gateway
	g.loadEstimates[t.workerIndex].Ended(t.accepted)
	g.loadEstimates[t.workerIndex].Reported(report, w.time())
	if t.testsEjectedWorker {
		g.ejections[t.workerIndex].Tried()
	}
	g.stats.Record(&t.plan, replicastats.Result{
		Node:     w.workers[t.workerIndex].id,
		Outcome:  replicastats.Succeeded,
		Duration: t.took,
	}, w.time())
	w.updatePeakEWMA(g, t.workerIndex, w.now-t.sentAt)
	w.inFlight--
	if t.began >= warmUpDuration {
		w.result.Latencies = append(w.result.Latencies, w.now-t.began)
	}
	at := int(t.began / time.Second)
	w.result.LatenciesBySecond[at] = append(w.result.LatenciesBySecond[at], w.now-t.began)
}

// failOver abandons an unresponsive worker and retries the request on another one.
func (w *world) failOver(t *requestAttempt) {
	if t.finished {
		return
	}
	t.finished = true
	g := t.gateway
	g.loadEstimates[t.workerIndex].Ended(t.accepted)
	g.ejections[t.workerIndex].Silent(time.Unix(0, 0).Add(t.sentAt), w.time())
	if t.triedWorkers == nil {
		t.triedWorkers = map[int]bool{}
	}
	t.triedWorkers[t.workerIndex] = true
	if len(t.triedWorkers) < len(w.workers) {
		w.send(t.request)
	}
}

// countServed adds a completed request to the counter for its region and the current second.
func (w *world) countServed(wk *worker) {
	if at := int(w.now / time.Second); at < len(w.result.ServedByRegion) {
		w.result.ServedByRegion[at][slices.Index(Regions(), wk.region)]++
	}
}
