package edgeproxy

import (
	"context"
	"sync/atomic"
	"time"
)

// idleContext is a request context that is canceled when no request or response data has been transferred for
// limits.timeout. It stops a guest that computes, waits or hangs for too long. As in nginx, Caddy and Envoy, it does
// not interrupt an active download, upload or event stream; a phone may need 30 s for 15 MB. An endless stream stops
// when the client disconnects or limits.fuel runs out. A patient request may also be silent: see patience.go.
type idleContext struct {
	context.Context
	timeout       time.Duration
	startedAt     time.Time
	deadlineNanos atomic.Int64 // the deadline, in nanoseconds after startedAt
	leadNanos     atomic.Int64 // how long before that deadline the context expires
	timer         *time.Timer
	cancel        context.CancelCauseFunc
	excused       func() bool // reports whether the request may go on after its deadline; nil unless it is patient
	wasExcused    atomic.Bool
}

// withIdleTimeout returns a context with an idle timeout. The first argument sets the initial timeout, and limit
// sets the timeout after any activity. The caller must call cancel.
func withIdleTimeout(ctx context.Context, first, limit time.Duration) (s *idleContext, cancel func()) {
	return withExcusableTimeout(ctx, first, limit, nil)
}

// withExcusableTimeout is withIdleTimeout for a request that may be silent while excused, which may be nil, returns true.
func withExcusableTimeout(ctx context.Context, first, limit time.Duration, excused func() bool) (s *idleContext, cancel func()) {
	s = &idleContext{timeout: limit, startedAt: time.Now(), excused: excused}
	s.deadlineNanos.Store(int64(first))
	s.Context, s.cancel = context.WithCancelCause(ctx)
	s.timer = time.AfterFunc(time.Hour, s.checkDeadline) // must not fire before s.timer is assigned
	s.timer.Reset(first)
	return s, func() {
		s.timer.Stop()
		s.cancel(nil)
	}
}

// checkDeadline cancels the context if the deadline has passed, and otherwise rearms the timer.
func (s *idleContext) checkDeadline() {
	if s.Err() != nil {
		return
	}
	if s.excused != nil && time.Until(s.deadline()) <= 0 && s.excused() {
		s.wasExcused.Store(true)
		s.markActive()
	}
	if left := time.Until(s.deadline()); left > 0 {
		s.timer.Reset(left)
		return
	}
	s.cancel(context.DeadlineExceeded)
}

// markActive resets the idle timeout. It may be called on a nil receiver.
func (s *idleContext) markActive() {
	if s != nil {
		s.deadlineNanos.Store(int64(time.Since(s.startedAt) + s.timeout))
	}
}

// markWaiting gives the client of a patient request the whole timeout for a read or a write that is about to begin. It may be
// called on a nil receiver.
func (s *idleContext) markWaiting() {
	if s != nil && s.excused != nil {
		s.markActive()
	}
}

// expireEarly brings this deadline and all later ones forward.
func (s *idleContext) expireEarly(lead time.Duration) {
	s.leadNanos.Store(int64(lead))
	s.timer.Reset(time.Until(s.deadline()))
}

// expireOnTime undoes expireEarly. It may be called on a nil receiver.
func (s *idleContext) expireOnTime() {
	if s != nil {
		s.leadNanos.Store(0)
	}
}

func (s *idleContext) deadline() time.Time {
	return s.startedAt.Add(time.Duration(s.deadlineNanos.Load() - s.leadNanos.Load()))
}

// Deadline returns the time at which the context expires if there is no further activity. A patient request has none.
func (s *idleContext) Deadline() (time.Time, bool) {
	if s.excused != nil {
		return time.Time{}, false
	}
	return s.deadline(), true
}

// noDeadlineContext hides a sliding deadline from code that would treat it as fixed.
type noDeadlineContext struct{ context.Context }

// Deadline reports that there is no deadline.
func (noDeadlineContext) Deadline() (time.Time, bool) { return time.Time{}, false }

// writeInChunks splits a large write so that a slow client's progress keeps resetting the timeouts.
func writeInChunks(p []byte, write func([]byte) (int, error)) (n int, err error) {
	for {
		wrote, err := write(p[n:min(len(p), n+writeChunkSize)])
		n += wrote
		if err != nil || n >= len(p) {
			return n, err
		}
	}
}
