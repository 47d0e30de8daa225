package runtime

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi/wasip1"
)

// A Go program's timers are a part of its image, where they would become overdue and then fire in every request. Its
// monotonic clock therefore resumes where the image left it. Periodic work then never runs, which ResetFault reports. Engines do
// the same for their programs, and a component cannot wait for a timer outside a request.
//
// A timer on whose channel no goroutine waits is invisible, and only fires for a handler that asks. If the image has no
// other timers, its clock keeps running, so that an expiry or a rate limit works.

// awaitTimerExport sleeps for longer than noTimer, so that the guest's first wait reveals its next timer.
const awaitTimerExport = "perigee_await_timer"

const (
	noTimer = 50 * 365 * 24 * time.Hour

	// After a collection, Go's runtime takes a few short naps while it releases memory. Those are not the program's timers.
	maxRuntimeNap  = 10 * time.Second
	maxRuntimeNaps = 32

	// If the next timer is distant, the clock runs for idleTime after the image was taken. A handler that limits its rate
	// with time.Tick then finds a tick waiting, as on an idle server.
	idleTime     = 2 * time.Second
	distantTimer = time.Minute

	// yieldsAfterWarmRequest is how often Go's afterWarmRequestExport yields.
	yieldsAfterWarmRequest = 64

	maxTimerSearchFuel = 200_000_000 // for goroutines that never wait
)

// resetsTimers reports whether each request begins with the timers of the startup.
func (rev *revision) resetsTimers() bool { return rev.spec.Isolation != "shared" && !rev.single }

// pauseClock configures the monotonic clock of a Go guest.
func (q *invocation) pauseClock(c *wasip1.Config) {
	rev := q.rev
	switch {
	case !rev.resetsTimers():
	case rev.module.Started() && rev.randStates != nil:
		c.Paused = max(time.Since(rev.clockPausedAt), 0)
	case !rev.module.Started() && rev.mayShareStartupRandomness:
		// The image may hold times, which must still age. Without a monotonic reading, Go compares them by the wall clock.
		c.OmitMonotonic = func() bool {
			return q.preparingImage && (rev.randStates != nil || isGoSeed(q.memory(), q.exchange.Draws.Seed))
		}
	}
}

// inspectTimers finds out whether a module's startup has left a timer, logs any reset fault,
// and decides when the clock of its image stops.
func (r *Runtime) inspectTimers(ctx context.Context, rev *revision) {
	if rev.module.Started() && rev.searchesForTimers() {
		rev.clockPausedAt = rev.clockPausedAt.Add(r.findImageTimer(ctx, rev))
	}
	if rev.pendingTimer != 0 && rev.resetFault == "" {
		rev.resetFault = startupTimerFault
	}
	if rev.resetFault != "" {
		rev.logWarning(rev.resetFault)
	}
}

func (rev *revision) searchesForTimers() bool {
	return (rev.revealsTimers || rev.randStates != nil) && rev.resetsTimers() && rev.command == nil && !rev.spec.private
}

// findImageTimer calls findTimer in a throwaway instance.
func (r *Runtime) findImageTimer(ctx context.Context, rev *revision) (idle time.Duration) {
	i, err := rev.module.NewForStartup()
	if err != nil {
		return 0
	}
	defer i.End(false)

	q := newInvocation(r, rev, i, discardWriter{}, newWarmUpRequest("/"))
	defer q.close()
	q.preparingImage = true
	if i.Start(q.bindContext(i.Begin(ctx, 0))) != nil {
		return 0
	}
	return q.findTimer()
}

var errTimerFound = errors.New("the guest has revealed its next timer")

// findTimer sets the revision's pendingTimer, and returns how long the clock may run without waking a goroutine in every
// request. The guest has started, and cannot be used afterwards.
func (q *invocation) findTimer() (idle time.Duration) {
	q.exchange.Log.Mute()
	q.offline = &offlineServices{}
	q.instance.RenewFuel(maxTimerSearchFuel)

	// A module of 0.8 only shows whether it has timers, for which Go's scheduler reads the clock in each turn. An older one
	// shows nothing, so its shortest timers stay overdue.
	if !q.rev.revealsTimers {
		switch {
		case q.instance.Function(afterWarmRequestExport) == nil:
			return idleTime
		case q.finishWarmUpTasks() == nil && q.wasiPreview1.MonotonicReads() < yieldsAfterWarmRequest:
			return noTimer
		}
		return 0
	}

	naps := 0
	if q.discountRuntimeClockReads() == nil && q.runtimeClockReads > 0 { // It has collected.
		naps = maxRuntimeNaps
	}

	var next, napped time.Duration
	q.replaceSleep = func(d time.Duration) {
		next = d
		if naps == 0 || d > maxRuntimeNap {
			q.exchange.Fail(errTimerFound)
		}
		naps--
		napped += d
		q.wasiPreview1.Skip(d)
	}

	// If the guest fails after a nap, that was a timer of the program, whose work needs a request.
	_ = q.callExports(q.startupContext(), awaitTimerExport)
	if next < noTimer {
		q.rev.pendingTimer = next
	}
	switch {
	case next >= noTimer && napped <= idleTime: // Longer naps may have been the program's.
		return noTimer
	case next > distantTimer:
		return idleTime
	}
	return 0
}
