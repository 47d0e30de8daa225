package overload

import (
	"time"

	"github.com/perigee-edge/perigee/runtime/overload"
)

// gate is a concurrency limiter.
type gate interface {
	Enter(now time.Time) *overload.Waiter
	GiveUp(w *overload.Waiter) bool
	// Exit reports a finished request's total duration, CPU time and time spent waiting for a CPU.
	Exit(took, computed, delayed time.Duration, now time.Time)
	Pause(now time.Time)
	Resume()
}

// Limit names a concurrency limiting algorithm.
type Limit string

// The algorithms. Those not based on runtime/overload see only request durations, like Netflix's
// concurrency-limits.
const (
	Ours      Limit = "ours"      // runtime/overload
	Alone     Limit = "alone"     // runtime/overload with no other node to fail over to
	Few       Limit = "fixed 8"   // two per CPU
	Many      Limit = "fixed 64"  // sixteen per CPU
	AIMD      Limit = "AIMD"      // adds one, or backs off by 10 % when a request takes 200 ms
	Vegas     Limit = "Vegas"     // compares latency with the minimum observed
	Gradient2 Limit = "Gradient2" // compares latency with a long-term average
)

// Limits returns all algorithms.
func Limits() []Limit { return []Limit{Ours, Alone, Few, Many, AIMD, Vegas, Gradient2} }

func newGate(l Limit) gate {
	switch l {
	case Ours:
		return productionLimiter{overload.New(processors, 64*processors), &overload.Flow{}, false}
	case Alone:
		return productionLimiter{overload.New(processors, 64*processors), &overload.Flow{}, true}
	case Few:
		return &inFlightLimiter{rule: fixed(2 * processors)}
	case Many:
		return &inFlightLimiter{rule: fixed(16 * processors)}
	case AIMD:
		return &inFlightLimiter{rule: &aimd{limit: firstLimit}}
	case Vegas:
		return &inFlightLimiter{rule: &vegas{limit: firstLimit}}
	}
	return &inFlightLimiter{rule: &gradient2{limit: firstLimit}}
}

// productionLimiter wraps the real limiter with a single function.
type productionLimiter struct {
	*overload.Limiter
	flow  *overload.Flow
	alone bool
}

func (p productionLimiter) Enter(now time.Time) *overload.Waiter {
	return p.Limiter.Enter(p.flow, p.alone, now)
}
func (p productionLimiter) Pause(now time.Time) { p.Limiter.Pause(p.flow, now) }
func (p productionLimiter) Resume()             { p.Limiter.Resume(p.flow) }

func (p productionLimiter) Exit(_, computed, delayed time.Duration, now time.Time) {
	p.Limiter.Exit(p.flow, computed, delayed, now)
}

// inFlightLimiter limits all in-flight requests, including those waiting for I/O. It queues them as runtime/overload
// does.
type inFlightLimiter struct {
	rule
	busy    int
	queue   []*overload.Waiter // the oldest first
	emptied time.Time
}

const waitersPer = 64 // as in runtime/overload

// Enter admits, queues or rejects a request.
func (c *inFlightLimiter) Enter(now time.Time) *overload.Waiter {
	if len(c.queue) == 0 {
		if c.emptied = now; c.busy < c.Limit() {
			c.busy++
			return nil
		}
	}
	if len(c.queue) >= waitersPer*c.Limit() {
		oldest := c.queue[0]
		c.queue = c.queue[1:]
		oldest.Decide(false)
	}
	w := &overload.Waiter{Patience: overload.Patience}
	if c.standing(now) {
		w.Patience = overload.Target
	}
	c.queue = append(c.queue, w)
	return w
}

func (c *inFlightLimiter) standing(now time.Time) bool { return now.Sub(c.emptied) > overload.Patience }

// GiveUp removes a request from the queue.
func (c *inFlightLimiter) GiveUp(w *overload.Waiter) bool {
	c.queue = without(c.queue, w)
	return true
}

// Exit records a finished request.
func (c *inFlightLimiter) Exit(took, _, _ time.Duration, now time.Time) {
	c.Ended(took, c.busy)
	c.busy--
	for len(c.queue) > 0 && c.busy < c.Limit() {
		i := 0
		if c.standing(now) {
			i = len(c.queue) - 1
		}
		w := c.queue[i]
		c.queue = without(c.queue, w)
		c.busy++
		w.Decide(true)
	}
}

// Pause does nothing, because this limiter cannot observe I/O waits.
func (c *inFlightLimiter) Pause(time.Time) {}

// Resume does nothing, because this limiter cannot observe I/O waits.
func (c *inFlightLimiter) Resume() {}
