package overload

import (
	"time"

	"github.com/perigee-edge/perigee/runtime/overload"
)

type concurrencyLimiter interface {
	Enter(now time.Time) *overload.Waiter
	GiveUp(w *overload.Waiter) bool
	// Exit reports a finished request's total duration, CPU time and time spent waiting for a CPU.
	Exit(took, computed, delayed time.Duration, now time.Time)
	Pause(now time.Time)
	Resume()
}

// Algorithm names a concurrency limiting algorithm.
type Algorithm string

// The algorithms. Those not based on runtime/overload see only request durations, like Netflix's
// concurrency-limits.
const (
	Production           Algorithm = "ours"      // runtime/overload
	ProductionSingleNode Algorithm = "alone"     // runtime/overload with no other node to fail over to
	FixedLow             Algorithm = "fixed 8"   // two per CPU
	FixedHigh            Algorithm = "fixed 64"  // sixteen per CPU
	AIMD                 Algorithm = "AIMD"      // adds one, or backs off by 10 % when a request takes 200 ms
	Vegas                Algorithm = "Vegas"     // compares latency with the minimum observed
	Gradient2            Algorithm = "Gradient2" // compares latency with a long-term average
)

// Algorithms returns all algorithms.
func Algorithms() []Algorithm {
	return []Algorithm{Production, ProductionSingleNode, FixedLow, FixedHigh, AIMD, Vegas, Gradient2}
}

func newLimiter(l Algorithm) concurrencyLimiter {
	switch l {
	case Production:
		return productionLimiter{overload.New(cpuCount, 64*cpuCount), &overload.Flow{}, false}
	case ProductionSingleNode:
		return productionLimiter{overload.New(cpuCount, 64*cpuCount), &overload.Flow{}, true}
	case FixedLow:
		return &inFlightLimiter{limitAlgorithm: fixedLimit(2 * cpuCount)}
	case FixedHigh:
		return &inFlightLimiter{limitAlgorithm: fixedLimit(16 * cpuCount)}
	case AIMD:
		return &inFlightLimiter{limitAlgorithm: &aimd{limit: initialConcurrencyLimit}}
	case Vegas:
		return &inFlightLimiter{limitAlgorithm: &vegas{limit: initialConcurrencyLimit}}
	}
	return &inFlightLimiter{limitAlgorithm: &gradient2{limit: initialConcurrencyLimit}}
}

// productionLimiter wraps the real limiter with a single function.
type productionLimiter struct {
	*overload.Limiter
	functionLimiter *overload.Flow
	singleNode      bool
}

func (p productionLimiter) Enter(now time.Time) *overload.Waiter {
	return p.Limiter.Enter(p.functionLimiter, p.singleNode, now)
}
func (p productionLimiter) Pause(now time.Time) { p.Limiter.Pause(p.functionLimiter, now) }
func (p productionLimiter) Resume()             { p.Limiter.Resume(p.functionLimiter) }

func (p productionLimiter) Exit(_, cpuTime, cpuWait time.Duration, now time.Time) {
	p.Limiter.Exit(p.functionLimiter, cpuTime, cpuWait, now)
}

// inFlightLimiter limits all in-flight requests, including those waiting for I/O. It queues them as runtime/overload
// does.
type inFlightLimiter struct {
	limitAlgorithm
	inFlight       int
	queue          []*overload.Waiter // the oldest first
	queueLastEmpty time.Time
}

const maxWaitersPerSlot = 64 // as in runtime/overload

// Enter admits, queues or rejects a request.
func (c *inFlightLimiter) Enter(now time.Time) *overload.Waiter {
	if len(c.queue) == 0 {
		c.queueLastEmpty = now
		if c.inFlight < c.Limit() {
			c.inFlight++
			return nil
		}
	}
	if len(c.queue) >= maxWaitersPerSlot*c.Limit() {
		oldest := c.queue[0]
		c.queue = c.queue[1:]
		oldest.Decide(false)
	}
	w := &overload.Waiter{Patience: overload.Patience}
	if c.hasStandingQueue(now) {
		w.Patience = overload.Target
	}
	c.queue = append(c.queue, w)
	return w
}

func (c *inFlightLimiter) hasStandingQueue(now time.Time) bool {
	return now.Sub(c.queueLastEmpty) > overload.Patience
}

// GiveUp removes a request from the queue.
func (c *inFlightLimiter) GiveUp(w *overload.Waiter) bool {
	c.queue = without(c.queue, w)
	return true
}

// Exit records a finished request.
func (c *inFlightLimiter) Exit(latency, _, _ time.Duration, now time.Time) {
	c.Observe(latency, c.inFlight)
	c.inFlight--
	for len(c.queue) > 0 && c.inFlight < c.Limit() {
		i := 0
		if c.hasStandingQueue(now) {
			i = len(c.queue) - 1
		}
		w := c.queue[i]
		c.queue = without(c.queue, w)
		c.inFlight++
		w.Decide(true)
	}
}

// Pause does nothing, because this limiter cannot observe I/O waits.
func (c *inFlightLimiter) Pause(time.Time) {}

// Resume does nothing, because this limiter cannot observe I/O waits.
func (c *inFlightLimiter) Resume() {}
