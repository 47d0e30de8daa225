// Package overload simulates a worker at or above its capacity, to compare runtime/overload with other
// concurrency limiters. A run uses simulated time and is determined by its Config.
//
// Running requests share the CPUs evenly, and requests waiting for I/O use none. Context switches are free.
package overload

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/runtime/overload"
)

const (
	cpuCount          = 4
	simulatedDuration = 30 * time.Second
	warmUpDuration    = 5 * time.Second // requests in this period are not counted
	goodputDeadline   = time.Second     // slower responses do not count as goodput
)

// Config configures a simulation.
type Config struct {
	Seed  uint64
	Kind  Kind
	Limit Algorithm
	Load  float64 // offered load as a multiple of CPU capacity
}

// Result is the outcome of a simulation.
type Result struct {
	Goodput float64       // timely responses as a fraction of the offered load or the capacity, whichever is lower
	P99     time.Duration // 99th percentile latency
	Refused float64       // fraction of requests that were rejected
}

// request is a simulated in-flight request.
type request struct {
	arrivedAt           time.Duration
	remainingCPUSeconds [2]float64 // remaining CPU seconds before and after the I/O wait
	ioWait              time.Duration
	ioDoneAt            time.Duration // when the I/O wait ends
	admittedAt          time.Duration
	cpuSecondsUsed      float64 // CPU seconds used
	cpuWaitSeconds      float64 // seconds spent waiting for a CPU
	afterWarmUp         bool
}

// worker holds the state of a simulation.
type worker struct {
	now             time.Duration
	limiter         concurrencyLimiter
	running         []*request
	waitingForIO    []*request
	queued          []*queuedRequest
	latencies       []time.Duration
	rejected        int
	offeredRequests int
}

// queuedRequest is a request in the limiter's queue.
type queuedRequest struct {
	request    *request
	deadline   time.Duration
	queueEntry *overload.Waiter
}

// Run runs a simulation.
func Run(c Config) Result { return run(c, newLimiter(c.Limit)) }

func run(c Config, g concurrencyLimiter) Result {
	rng := rand.New(rand.NewPCG(c.Seed, 0))
	wk := &worker{limiter: g}
	every := c.Kind.meanCPUTime().Seconds() / cpuCount / c.Load
	next := time.Duration(0)
	for wk.now < simulatedDuration {
		at, what := next, func() {
			next += seconds(every * rng.ExpFloat64())
			wk.handleArrival(c.Kind.randomRequest(rng))
		}
		sooner := func(t time.Duration, do func()) {
			if t < at {
				at, what = t, do
			}
		}
		for _, r := range wk.running {
			sooner(wk.now+seconds(r.remainingCPUSeconds[0]/wk.cpuShare()), func() { wk.finishCPUPhase(r) })
		}
		for _, r := range wk.waitingForIO {
			sooner(r.ioDoneAt, func() { wk.resumeAfterIO(r) })
		}
		for _, w := range wk.queued {
			sooner(w.deadline, func() { wk.expireWaiter(w) })
		}
		wk.advance(at)
		what()
	}
	slices.Sort(wk.latencies)
	good, _ := slices.BinarySearch(wk.latencies, goodputDeadline+1)
	span := (simulatedDuration - warmUpDuration).Seconds()
	worth := min(float64(wk.offeredRequests), span*cpuCount/c.Kind.meanCPUTime().Seconds())
	res := Result{Goodput: float64(good) / worth, Refused: float64(wk.rejected) / float64(wk.offeredRequests)}
	if n := len(wk.latencies); n > 0 {
		res.P99 = wk.latencies[min(n-1, n*99/100)]
	}
	return res
}

func seconds(s float64) time.Duration { return time.Duration(math.Ceil(s * float64(time.Second))) }

// cpuShare returns the fraction of a CPU that each running request gets.
func (wk *worker) cpuShare() float64 { return min(1, cpuCount/float64(len(wk.running))) }

func (wk *worker) advance(to time.Duration) {
	passed := (to - wk.now).Seconds()
	done := passed * wk.cpuShare()
	for _, r := range wk.running {
		r.remainingCPUSeconds[0] -= done
		r.cpuSecondsUsed += done
		r.cpuWaitSeconds += passed - done
	}
	wk.now = to
}

// time returns the simulated time as a time.Time.
func (wk *worker) time() time.Time { return time.Unix(0, 0).Add(wk.now) }

func (wk *worker) handleArrival(r *request) {
	if r.arrivedAt, r.afterWarmUp = wk.now, wk.now >= warmUpDuration; r.afterWarmUp {
		wk.offeredRequests++
	}
	w := wk.limiter.Enter(wk.time())
	if w == nil {
		wk.admit(r)
		return
	}
	in := &queuedRequest{request: r, deadline: wk.now + w.Patience, queueEntry: w}
	w.Decide = func(admitted bool) {
		wk.queued = without(wk.queued, in)
		if admitted {
			wk.admit(r)
		} else {
			wk.reject(r)
		}
	}
	wk.queued = append(wk.queued, in)
}

func (wk *worker) admit(r *request) {
	r.admittedAt = wk.now
	wk.running = append(wk.running, r)
}

func (wk *worker) reject(r *request) {
	if r.afterWarmUp {
		wk.rejected++
	}
}

func (wk *worker) expireWaiter(w *queuedRequest) {
	wk.limiter.GiveUp(w.queueEntry)
	wk.queued = without(wk.queued, w)
	wk.reject(w.request)
}

// finishCPUPhase is called when a request finishes a phase of computation.
func (wk *worker) finishCPUPhase(r *request) {
	wk.running = without(wk.running, r)
	if r.ioWait > 0 {
		r.ioDoneAt, r.ioWait = wk.now+r.ioWait, 0
		r.remainingCPUSeconds = [2]float64{r.remainingCPUSeconds[1]}
		wk.waitingForIO = append(wk.waitingForIO, r)
		wk.limiter.Pause(wk.time())
		return
	}
	if r.afterWarmUp {
		wk.latencies = append(wk.latencies, wk.now-r.arrivedAt)
	}
	wk.limiter.Exit(wk.now-r.admittedAt, seconds(r.cpuSecondsUsed), seconds(r.cpuWaitSeconds), wk.time())
}

func (wk *worker) resumeAfterIO(r *request) {
	wk.waitingForIO = without(wk.waitingForIO, r)
	wk.running = append(wk.running, r)
	wk.limiter.Resume()
}

func without[T comparable](list []T, x T) []T {
	i := slices.Index(list, x)
	return slices.Delete(list, i, i+1)
}
