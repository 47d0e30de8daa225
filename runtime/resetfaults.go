package runtime

import (
	"context"
	"log/slog"
	"time"

	"github.com/perigee-edge/perigee"
)

// This file reports the work that a program loses or repeats because its memory is reset after each request.

const (
	repeatedStartupFault = "the startup uses the network, so the rest of it runs again in every request: connect in the handler, and move migrations to a release command"
	startupTimerFault    = "the startup leaves a timer, but timers start over in each request and do not run between requests: use a cron trigger for periodic work"
	lostTimerFault       = "a request has ended before its timers were due, so they never run: use a queue for such work, or set isolation = \"server\""

	// lostTimerLogInterval keeps the idle timeout of a connection pool from filling the log.
	lostTimerLogInterval = time.Minute
)

// deferredExport returns 1 if the startup of a module waits for the network. It is optional.
const deferredExport = "perigee_deferred"

// noteResetFault inspects a guest that has just started.
func (q *invocation) noteResetFault(ctx context.Context) error {
	var deferred, leavesTimer bool
	if q.component != nil {
		deferred, leavesTimer = q.component.Startup().Deferred, q.component.Startup().LeavesTimer
	} else if f := q.instance.Function(deferredExport); f != nil {
		results, err := f.Call(ctx)
		if err != nil {
			return err
		}
		deferred = len(results) == 1 && results[0] == 1
	}

	switch {
	case leavesTimer && q.rev.spec.Isolation == "server":
		q.rev.timersSetAt = time.Now()
	case !q.rev.resetsTimers() || q.rev.command != nil:
	case deferred:
		q.rev.resetFault = repeatedStartupFault
	case leavesTimer:
		q.rev.resetFault = startupTimerFault
	}
	return nil
}

// ResetFault says what the startup of a loaded revision loses or repeats because its memory is reset, or returns "".
func (r *Runtime) ResetFault(id perigee.RevisionID) string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if rev := r.revisions[id]; rev != nil {
		return rev.resetFault
	}
	return ""
}

// RepeatedStartups returns the loaded revisions whose startup connects, and so continues, in every request.
func (r *Runtime) RepeatedStartups() map[perigee.RevisionID]bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	ids := map[perigee.RevisionID]bool{}
	for id, rev := range r.revisions {
		if rev.resetFault == repeatedStartupFault {
			ids[id] = true
		}
	}
	return ids
}

// logLostTimers is called by a program whose request ends before its timers.
func (q *invocation) logLostTimers() {
	now, last := time.Now().UnixNano(), q.rev.lostTimersLoggedAt.Load()
	if now-last >= int64(lostTimerLogInterval) && q.rev.lostTimersLoggedAt.CompareAndSwap(last, now) {
		q.exchange.Log.Line(slog.LevelWarn, []byte(lostTimerFault))
	}
}
