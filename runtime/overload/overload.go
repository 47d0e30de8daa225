// Package overload implements admission control for a busy node. It limits how many requests use the CPU concurrently,
// orders the queued ones, and sheds load early enough for another node to take over.
//
// The limit follows Gradient2 from Netflix's concurrency-limits: limit = limit × gradient + headroom. Gradient2
// estimates the gradient, the fraction of latency that is not queueing, from latency trends. Here it is measured
// directly as CPU time / (CPU time + time waiting for a CPU), so neither a mix of fast and slow functions nor a slow
// origin looks like overload. Requests blocked on I/O are not counted.
//
// Queues use adaptive LIFO with controlled delay (Ben Maurer, Fail at Scale, ACM Queue 13/8, 2015, based on CoDel).
// Normally a queue is FIFO with a timeout of Patience. A standing queue, one that has not been empty for Patience, is
// LIFO with a timeout of Target. As in FQ-CoDel (RFC 8290), each function is a flow with its own queue. The flow with
// the fewest running requests goes next, and a flow below its fair share need not wait. When too many requests are
// queued, the oldest request in the longest queue is rejected.
//
// Requests that no other node can serve may wait up to Burst, so that a page with a hundred subresources still loads.
// In a standing queue of such requests, the oldest one that can still finish on time goes next, and occasionally the
// oldest overall. This keeps most responses timely without starving any client. A queue that has not been empty for
// Burst indicates sustained overload, and these requests are then rejected early too. So are those that find a queue
// far longer than the flow can work off within Burst.
//
// The package uses no clock, lock or goroutine. Callers must serialize access to a Limiter and pass in the time.
package overload

import (
	"slices"
	"time"
)

// Queue timeouts.
const (
	Patience = 150 * time.Millisecond // the default queue timeout; the forwarding node expects a reply within 300 ms, including network latency
	Target   = 5 * time.Millisecond   // the timeout in a queue that has not been empty for Patience
	Burst    = 10 * time.Second       // the timeout for requests that no other node can serve
)

// Parameters of the adaptive limit. Except for the window, the values come from concurrency-limits.
const (
	limitHeadroom        = 4   // extra admitted requests, so that a free CPU always has work
	limitSmoothingFactor = 0.2 // fraction of each adjustment that is applied
	sampleWindow         = 50 * time.Millisecond
	minSamplesPerWindow  = 10 // minimum number of requests per window

	maxWaitForTimelyResponse = 500 * time.Millisecond // requests queued for longer are unlikely to finish on time
	// One in this many admissions takes the oldest request. With 32 closed-loop clients, pure LIFO raised the p99
	// latency from 0.2 s to 4 s, and the share of timely responses only from 85% to 91%.
	admissionsPerOldestPick = 16

	maxWaitersPerSlot = 64 // maximum queued requests per slot
	// minQueueCapacity is about as many new instances as a small node starts within Burst. Such a node has only a few
	// slots, and fewest when it is busy.
	minQueueCapacity = 4096

	// A queue's pace is judged after minPaceSample. It may still rise, for example once instances are warm, so the queue counts
	// as too long only if it would take paceMargin times Burst.
	minPaceSample = time.Second
	paceMargin    = 2
)

// Limiter holds a node's concurrency limit and queues. Create one with New.
type Limiter struct {
	limit              float64
	minLimit, maxLimit float64
	runningRequests    int     // admitted requests that are not blocked on I/O
	runningFlows       int     // flows with such requests
	queuedRequests     int     // requests in queues
	flows              []*Flow // flows with running or queued requests

	// The current sampling window.
	windowStart          time.Time
	completedInWindow    int
	cpuTime, cpuWaitTime time.Duration
	limitReached         bool // runningRequests reached the limit during this window
}

// Flow tracks the requests of one function in one Limiter. The zero value is ready to use.
type Flow struct {
	runningRequests         int
	queue                   []*Waiter // the oldest first
	queueLastEmptyAt        time.Time // when a request last found the queue empty
	lastQueuedAt            time.Time // when a request was last queued
	queueAdmissions         int       // requests admitted from the queue since queueLastEmptyAt
	standingQueueAdmissions int       // requests admitted while the queue had not been empty for Patience
}

// Waiter is a queued request.
type Waiter struct {
	Patience time.Duration // timeout after which the caller must call GiveUp

	// Decide is called once to admit or reject the request, unless GiveUp is called first. The caller of Enter must set
	// it before any other call to the Limiter.
	Decide func(admitted bool)

	flow       *Flow
	queuedAt   time.Time
	noFailover bool
}

// New returns a limiter whose limit starts near least and stays between least and most.
func New(least, most int) *Limiter {
	return &Limiter{limit: float64(min(most, 2*least+limitHeadroom)), minLimit: float64(least), maxLimit: float64(most)}
}

// Limit returns how many requests may run concurrently.
func (l *Limiter) Limit() int { return int(l.limit) }

// Busy returns the number of running requests.
func (l *Limiter) Busy() int { return l.runningRequests }

// Waiting returns the number of queued requests.
func (l *Limiter) Waiting() int { return l.queuedRequests }

// Enter requests a slot. alone means that no other node can serve the request. If the result is nil, the request may
// start now and must call Exit when it finishes. Otherwise it is queued, and a later call to the Limiter admits or
// rejects it.
func (l *Limiter) Enter(f *Flow, alone bool, now time.Time) *Waiter {
	l.addFlowIfIdle(f)
	if len(f.queue) == 0 {
		f.queueLastEmptyAt, f.queueAdmissions = now, 0
		if l.canStart(f) {
			l.takeSlot(f)
			return nil
		}
	}
	if l.queuedRequests >= l.queueCapacity() {
		l.shedOldest()
	}
	w := &Waiter{flow: f, Patience: Patience, queuedAt: now, noFailover: alone}
	switch {
	case alone && now.Sub(f.queueLastEmptyAt) <= Burst && !l.isHopeless(f, now):
		w.Patience = Burst
	case f.hasStandingQueue(now):
		w.Patience = Target
	}
	f.queue = append(f.queue, w)
	f.lastQueuedAt = now
	l.queuedRequests++
	return w
}

// isHopeless reports whether a flow's queue clearly cannot be worked off within Burst. The running requests count as
// admitted, because they may end at any moment.
func (l *Limiter) isHopeless(f *Flow, now time.Time) bool {
	elapsed, admitted := now.Sub(f.queueLastEmptyAt), f.queueAdmissions+l.Limit()
	return elapsed >= minPaceSample && time.Duration(len(f.queue))*elapsed > time.Duration(admitted)*paceMargin*Burst
}

func (l *Limiter) queueCapacity() int { return max(minQueueCapacity, maxWaitersPerSlot*l.Limit()) }

// GiveUp removes a waiter from its queue and reports whether it was still queued.
func (l *Limiter) GiveUp(w *Waiter) bool {
	i := slices.Index(w.flow.queue, w)
	if i < 0 {
		return false
	}
	l.removeWaiter(w.flow, i)
	l.removeFlowIfIdle(w.flow)
	return true
}

// Exit releases an admitted request's slot. computed is its CPU time, and delayed is the time it waited for a CPU after
// admission.
func (l *Limiter) Exit(f *Flow, computed, delayed time.Duration, now time.Time) {
	l.completedInWindow++
	l.cpuTime += computed
	l.cpuWaitTime += delayed
	l.adjustLimit(now)
	l.Pause(f, now)
}

// Pause releases the slot of a request that blocks on I/O, until Resume.
func (l *Limiter) Pause(f *Flow, now time.Time) {
	l.runningRequests--
	f.runningRequests--
	if f.runningRequests == 0 {
		l.runningFlows--
	}
	l.removeFlowIfIdle(f)
	l.admitWaiters(now)
}

// Resume reclaims a slot without queueing, because started requests have priority over new ones.
func (l *Limiter) Resume(f *Flow) {
	l.addFlowIfIdle(f)
	l.takeSlot(f)
}

// Crowded returns the flow's number of running requests and whether one was queued within the given duration.
func (f *Flow) Crowded(within time.Duration, now time.Time) (busy int, crowded bool) {
	return f.runningRequests, now.Sub(f.lastQueuedAt) <= within
}

// hasStandingQueue reports whether the queue has been nonempty for longer than Patience.
func (f *Flow) hasStandingQueue(now time.Time) bool { return now.Sub(f.queueLastEmptyAt) > Patience }

// Idle reports whether the flow has no running or queued request.
func (f *Flow) Idle() bool { return f.runningRequests == 0 && len(f.queue) == 0 }

// canStart reports whether a flow may start another request. Resumed requests can exceed the limit by any amount, so a
// flow's share must not depend on how many the others run. Only the number of running flows is bounded.
func (l *Limiter) canStart(f *Flow) bool {
	switch {
	case l.runningRequests < l.Limit():
		return true
	case f.runningRequests == 0:
		return l.runningFlows < max(2, int(l.maxLimit))
	}
	return f.runningRequests*len(l.flows) < l.Limit()
}

func (l *Limiter) takeSlot(f *Flow) {
	l.runningRequests++
	f.runningRequests++
	if f.runningRequests == 1 {
		l.runningFlows++
	}
	if l.runningRequests >= l.Limit() {
		l.limitReached = true
	}
}

// admitWaiters starts queued requests while slots are available.
func (l *Limiter) admitWaiters(now time.Time) {
	for l.queuedRequests > 0 {
		f := l.nextFlow()
		if !l.canStart(f) {
			return
		}
		i := f.nextWaiterIndex(now)
		w := f.queue[i]
		l.removeWaiter(f, i)
		f.queueAdmissions++
		l.takeSlot(f)
		l.flows = append(slices.DeleteFunc(l.flows, func(g *Flow) bool { return g == f }), f) // flows that tie take turns
		w.Decide(true)
	}
}

// nextWaiterIndex returns the index of the next request to admit.
func (f *Flow) nextWaiterIndex(now time.Time) int {
	newest := len(f.queue) - 1
	switch {
	case !f.hasStandingQueue(now):
		return 0
	case !f.queue[newest].noFailover:
		return newest // older requests are unlikely to finish on time
	}
	f.standingQueueAdmissions++
	if f.standingQueueAdmissions%admissionsPerOldestPick == 0 {
		return 0
	}
	i := slices.IndexFunc(f.queue, func(w *Waiter) bool { return now.Sub(w.queuedAt) <= maxWaitForTimelyResponse })
	return max(0, i) // if all are late, take the oldest
}

// nextFlow returns the flow with the fewest running requests among those with a nonempty queue.
func (l *Limiter) nextFlow() (best *Flow) {
	for _, f := range l.flows {
		if len(f.queue) > 0 && (best == nil || f.runningRequests < best.runningRequests) {
			best = f
		}
	}
	return best
}

// shedOldest rejects the oldest request in the longest queue.
func (l *Limiter) shedOldest() {
	f := slices.MaxFunc(l.flows, func(a, b *Flow) int { return len(a.queue) - len(b.queue) })
	w := f.queue[0]
	l.removeWaiter(f, 0)
	l.removeFlowIfIdle(f)
	w.Decide(false)
}

func (l *Limiter) removeWaiter(f *Flow, i int) {
	f.queue = slices.Delete(f.queue, i, i+1)
	l.queuedRequests--
}

func (l *Limiter) addFlowIfIdle(f *Flow) {
	if f.Idle() {
		l.flows = append(l.flows, f)
	}
}

// removeFlowIfIdle removes a flow if it has no requests.
func (l *Limiter) removeFlowIfIdle(f *Flow) {
	if f.Idle() {
		if i := slices.Index(l.flows, f); i >= 0 {
			l.flows = slices.Delete(l.flows, i, i+1)
		}
	}
}

// adjustLimit adjusts the limit at the end of a window. A window that never reached the limit leaves it unchanged.
func (l *Limiter) adjustLimit(now time.Time) {
	if l.completedInWindow < minSamplesPerWindow || now.Sub(l.windowStart) < sampleWindow {
		return
	}
	if all := l.cpuTime + l.cpuWaitTime; l.limitReached && all > 0 {
		gradient := float64(l.cpuTime) / float64(all)
		l.limit += limitSmoothingFactor * (l.limit*gradient + limitHeadroom - l.limit)
		l.limit = min(l.maxLimit, max(l.minLimit, l.limit))
	}
	l.windowStart, l.completedInWindow, l.cpuTime, l.cpuWaitTime, l.limitReached = now, 0, 0, 0, false
}
