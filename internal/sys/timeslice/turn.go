package timeslice

import (
	"context"
	"runtime"
	"slices"
	"time"
)

// Turn takes the time slices of one computation. It is for one goroutine at a time.
type Turn struct {
	Share Share

	account *account  // nil unless the Turn holds a slice
	began   time.Time // of that slice
}

// Held reports whether the computation holds a slice.
func (t *Turn) Held() bool { return t.account != nil }

// Next ends the current slice, if there is one, and waits for the next. priorSlices ranks the computation within its
// function. Next returns false, without a slice, if ctx is done first.
func (t *Turn) Next(ctx context.Context, priorSlices int) bool {
	s := t.Share.Scheduler
	if t.Held() {
		t.yieldToGoroutines()
	}
	s.mu.Lock()
	a, next := s.accountLocked(t.Share.key()), s.nextLocked()
	switch {
	case t.Held() && (next == nil || a.virtualTime < next.virtualTime): // it keeps its CPU
	case t.Held():
		s.releaseLocked(a)
		return t.unlockAndWait(ctx, a, priorSlices)
	case s.freeCPUs > 0:
		s.freeCPUs--
		a.running++
	default:
		return t.unlockAndWait(ctx, a, priorSlices)
	}
	s.advanceLocked(a)
	s.mu.Unlock()
	t.account, t.began = a, time.Now()
	return true
}

// yieldToGoroutines charges the current slice. If all CPUs are occupied, it lets network I/O and other goroutines run.
func (t *Turn) yieldToGoroutines() {
	s, now := t.Share.Scheduler, time.Now()
	s.mu.Lock()
	s.chargeLocked(t.Share.key(), now.Sub(t.began), now)
	idleCPU := s.freeCPUs > 0
	s.mu.Unlock()
	if idleCPU { // yielding would only move the computation to a CPU with cold caches
		return
	}
	if s.network != nil {
		s.network.poll()
	}
	runtime.Gosched()
}

func (t *Turn) unlockAndWait(ctx context.Context, a *account, priorSlices int) bool {
	s, w := t.Share.Scheduler, waiter{priorSlices, make(chan struct{})}
	s.enqueueLocked(a, w)
	s.measureLocked(time.Now())
	s.mu.Unlock()
	select {
	case <-w.granted:
		t.account, t.began = a, time.Now()
		return true
	case <-ctx.Done():
	}
	t.account = nil
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(a.waiting, w); i >= 0 {
		s.dequeueLocked(a, i)
	} else {
		s.releaseLocked(a) // the slice was granted just as ctx was canceled
	}
	s.measureLocked(time.Now())
	return false
}

// End returns the current slice, if there is one.
func (t *Turn) End() {
	if !t.Held() {
		return
	}
	s, now := t.Share.Scheduler, time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.chargeLocked(t.Share.key(), now.Sub(t.began), now)
	s.releaseLocked(t.account)
	s.measureLocked(now)
	t.account = nil
}
