package runtime

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// A guest is normally stopped when its client disconnects, as a Worker is. Handlers that were written for a server process
// expect to run to their end instead. Their adapters declare that, and pass the disconnect on through the handler's own
// interface. Standalone components always run on, as on other hosts, and their writes fail. A fetch handler runs on once it
// has used request.signal (js/runtime/disconnect.ts).
//
// Such a request is abandoned: it keeps its concurrency slot and is metered, for at most another limits.timeout, but
// it ends with the client's error, so that nothing counts it as a failure of the function.

// watchesClientExport marks an http-wasm guest that runs on after a disconnect. It is never called. Unlike an import, an
// export does not keep the module from running on earlier releases.
const watchesClientExport = "perigee_watches_client"

// detach returns a context for the guest that can outlive ctx, and a function that releases it.
func (q *invocation) detach(ctx context.Context) (_ context.Context, release func()) {
	guestCtx, end := context.WithCancelCause(context.WithoutCancel(ctx))
	l := &backgroundWork{request: ctx, guest: guestCtx, end: end, timeout: q.rev.timeout}
	isJob := isTrigger(q.exchange.Request)
	l.client = abi.NewClient(func() {
		q.scope.NoteInput()
		l.abandon(isJob)
	})
	q.background = l
	if q.rev.survivesDisconnect {
		q.surviveDisconnect()
	}
	stop := context.AfterFunc(ctx, func() {
		switch cause := context.Cause(ctx); {
		case !l.survivesDisconnect.Load() || isDeadline(cause):
			end(cause)
		case l.deadlineIsNear():
			l.timedOut.Store(true)
			deadline, _ := ctx.Deadline()
			time.AfterFunc(time.Until(deadline), func() { end(errDeadline) })
		default:
			l.client.Disconnect(cause)
		}
	})
	return detachedContext{guestCtx, ctx, l}, func() {
		stop()
		end(nil)
	}
}

const (
	// maxAbandonedTime applies if limits.timeout is 0, because nothing else would end a handler that ignores the disconnect.
	maxAbandonedTime = 15 * time.Minute

	// maxAbandonedJobTime applies to a trigger that was canceled. It may be repeated when its lease ends, five seconds later.
	maxAbandonedJobTime = 3 * time.Second
)

// abandon starts the timeout of a guest whose client has left.
func (l *backgroundWork) abandon(isJob bool) {
	l.startTimeout()

	limit := maxAbandonedTime
	if isJob {
		limit = maxAbandonedJobTime
	}
	if (isJob || l.timeout == 0) && !l.delivered.Load() {
		late := time.AfterFunc(limit, func() { l.end(errDeadline) })
		context.AfterFunc(l.guest, func() { late.Stop() })
	}
}

func isDeadline(err error) bool {
	return errors.Is(err, errDeadline) || errors.Is(err, context.DeadlineExceeded)
}

// deadlineIsNear reports whether a canceled request has all but timed out. A gateway cancels a hop at its own deadline,
// which may still precede the worker's, and that must not grant a hung handler a second timeout.
func (l *backgroundWork) deadlineIsNear() bool {
	deadline, ok := l.request.Deadline()
	return ok && !l.delivered.Load() && time.Until(deadline) < min(l.timeout/20, 500*time.Millisecond)
}

// surviveDisconnect lets the guest run on if its client disconnects, and lets it see that.
func (q *invocation) surviveDisconnect() {
	if l := q.background; l != nil {
		l.survivesDisconnect.Store(true)
		q.exchange.Answer.Client = l.client
	}
}

// withClientContext makes next end when the client disconnects, as it would behind a native middleware, unless the guest
// has asked for background work.
func (q *invocation) withClientContext(ctx context.Context, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !q.background.requested {
			r = r.WithContext(ctx)
		}
		next.ServeHTTP(w, r)
	})
}

// abandonedResult replaces the result of a guest whose client has left before it had the whole response.
func (q *invocation) abandonedResult(err error) error {
	answer, work := q.exchange.Answer, q.background
	if answer.Client.Err() == nil || err == errPreempted {
		return err
	}
	responseComplete := work.delivered.Load() || (err == nil && !answer.Lost())
	if responseComplete {
		return err
	}

	if work.timedOut.Load() || isDeadline(context.Cause(work.request)) { // it was the timeout that broke the connection
		return q.deadlineError()
	}

	// Giving up on the response is the usual reaction to a disconnect.
	if guest, ok := errors.AsType[*GuestError](err); ok && !gaveUp(guest) {
		q.exchange.Log.Line(slog.LevelWarn, []byte("the handler failed after its client disconnected: "+guest.Error()))
	}
	q.abandoned = true
	return answer.Client.Err()
}
