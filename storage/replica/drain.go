package replica

import (
	"context"
	"sync"
	"time"
)

// A SQL transaction lives in the leader's memory until it is committed, and so does a call to a Durable Object. A planned
// handover therefore refuses new ones and lets the running ones finish. It drains the calls first, because they need
// transactions to finish. The steps of Workflows come before both, and may use both until they have finished.

const (
	// MaxStepDrain is how long a handover waits for the steps of Workflows, which is mailbox.StepGrace.
	MaxStepDrain = 30 * time.Second
	// maxCallDrain is how long a handover waits for running calls. An object may have to start, and then commit several times
	// across an ocean. New calls wait meanwhile, so it is well below the time after which they give up.
	maxCallDrain = 3 * time.Second
	// maxDrain is how long it then waits for running transactions.
	maxDrain = time.Second
	// transferTime is how long Raft tries a transfer of leadership.
	transferTime = electionTicks * tickInterval
)

// holds counts the work that a handover waits for.
type holds struct {
	mu           sync.Mutex // guards the fields below
	steps        heldWork
	stepStops    map[*func()]bool // those of HoldSteps
	calls        heldWork
	transactions heldWork
	refusedUntil time.Time
}

type heldWork struct {
	count        int
	refusedSince time.Time // zero until the latest handover has begun to drain this work
}

// Hold delays a planned handover until release is called, for up to a second. It returns ErrNotLeader if a handover has begun
// and no longer waits for calls.
func (g *Group) Hold() (release func(), err error) {
	return g.holds.add(&g.holds.transactions, &g.holds.transactions)
}

// HoldCall is like Hold, for work that takes further holds. It returns ErrNotLeader as soon as a handover has begun.
func (g *Group) HoldCall() (release func(), err error) {
	return g.holds.add(&g.holds.calls, &g.holds.calls)
}

// HoldNestedCall is like HoldCall, for a call that a running one may be waiting for. It is admitted for as long as Hold is.
func (g *Group) HoldNestedCall() (release func(), err error) {
	return g.holds.add(&g.holds.calls, &g.holds.transactions)
}

// HoldSteps is like HoldCall, for the steps of a Workflow. When a handover begins, stop is called in a new goroutine, possibly
// more than once. The handover then waits for up to 30 seconds, unless a hard rule has caused it.
func (g *Group) HoldSteps(stop func()) (release func(), err error) {
	h := &g.holds
	uncount, err := h.add(&h.steps, &h.steps)
	if err != nil {
		return nil, err
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stepStops == nil {
		h.stepStops = map[*func()]bool{}
	}
	h.stepStops[&stop] = true
	return func() {
		uncount()
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.stepStops, &stop)
	}, nil
}

// StopSteps calls the functions that HoldSteps was given.
func (g *Group) StopSteps() {
	g.holds.mu.Lock()
	defer g.holds.mu.Unlock()
	g.holds.stopStepsLocked()
}

// stopStepsLocked has to be repeated, because an object that is only starting misses it.
func (h *holds) stopStepsLocked() {
	for stop := range h.stepStops {
		go (*stop)()
	}
}

// add counts a hold in work, unless a handover is draining refusedWith.
func (h *holds) add(work, refusedWith *heldWork) (release func(), err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Now().Before(h.refusedUntil) && !refusedWith.refusedSince.IsZero() {
		return nil, ErrNotLeader
	}
	work.count++
	return sync.OnceFunc(func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		work.count--
	}), nil
}

// drain refuses new holds for a while, and reports whether a handover may start. The caller repeats it until then.
func (h *holds) drain(awaitsSteps bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if !now.Before(h.refusedUntil) {
		h.steps.refusedSince = time.Time{}
		h.calls.refusedSince, h.transactions.refusedSince = time.Time{}, time.Time{}
	}
	h.refusedUntil = now.Add(transferTime)
	h.stopStepsLocked()
	if !h.steps.drain(now, MaxStepDrain) && awaitsSteps {
		return false
	}
	return h.calls.drain(now, maxCallDrain) && h.transactions.drain(now, maxDrain)
}

func (w *heldWork) drain(now time.Time, limit time.Duration) bool {
	if w.refusedSince.IsZero() {
		w.refusedSince = now
	}
	return w.count == 0 || now.Sub(w.refusedSince) >= limit
}

// admit ends the refusal of holds.
func (h *holds) admit() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refusedUntil = time.Time{}
}

// awaitDrained does not wait for steps, because a node that stops has done so for all of its groups.
func (h *holds) awaitDrained(ctx context.Context) {
	for !h.drain(false) && ctx.Err() == nil {
		time.Sleep(tickInterval / 20)
	}
}
