package runtime

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// Lingering is implemented by response writers that want to know what a guest used after Invoke had returned.
type Lingering interface {
	// Rest is called when the guest has ended, with all that it used and why it failed, by a goroutine of the runtime.
	Rest(Usage, error)
}

// lingering is what a request has whose guest may go on without its client: after the response is complete, and when
// the client leaves. It then has limits.timeout more. The code asks for it and not the manifest, since the code knows
// what must not stop.
type lingering struct {
	stays    atomic.Bool // the guest has asked for it
	alone    func()      // begins its last time
	until    atomic.Pointer[time.Time]
	answered chan Usage // gets what was used until the response was complete; capacity 1
}

// serveOn is serve in a goroutine of its own, which may outlive the call: it returns when the response is complete.
func (q *request) serveOn(ctx context.Context, next http.Handler) (Usage, error) {
	own, end := context.WithCancelCause(context.WithoutCancel(ctx))
	l := &lingering{answered: make(chan Usage, 1)}
	l.alone = sync.OnceFunc(func() {
		last := time.Time{}
		if q.rev.timeout > 0 {
			last = time.Now().Add(q.rev.timeout)
			late := time.AfterFunc(q.rev.timeout, func() { end(errDeadline) })
			context.AfterFunc(own, func() { late.Stop() })
		}
		l.until.Store(&last)
	})
	q.lingering = l
	stop := context.AfterFunc(ctx, func() {
		cause := context.Cause(ctx)
		if !l.stays.Load() || errors.Is(cause, errDeadline) || errors.Is(cause, context.DeadlineExceeded) {
			end(cause)
			return
		}
		l.alone()
	})
	type result struct {
		usage  Usage
		err    error
		failed any // what next panicked with
	}
	ended := make(chan result, 1)
	go func() {
		var res result
		defer func() {
			res.failed = recover()
			stop()
			end(nil)
			ended <- res
		}()
		res.usage, res.err = q.serve(outliving{own, ctx, l}, next)
	}()
	select {
	case res := <-ended:
		if res.failed != nil {
			panic(res.failed)
		}
		return res.usage, res.err
	case u := <-l.answered:
		go func() {
			res := <-ended
			if res.failed != nil {
				res.err = fmt.Errorf("panic: %v", res.failed)
			}
			if res.err != nil {
				q.rev.logger.Warn("work after the response failed", "err", res.err)
			}
			if w, ok := q.writer.(Lingering); ok {
				w.Rest(res.usage, res.err)
			}
		}()
		return u, nil
	}
}

// outliving is the context of a guest that may outlive its client's, which has the deadline as long as it lasts.
type outliving struct {
	context.Context
	client context.Context
	of     *lingering
}

// Deadline returns when the guest ends.
func (o outliving) Deadline() (time.Time, bool) {
	if last := o.of.until.Load(); last != nil {
		return *last, !last.IsZero()
	}
	return o.client.Deadline()
}

// linger has the guest go on without its client, at once if the response is complete.
func (q *request) linger(answered bool) {
	l, x := q.lingering, q.exchange
	if l == nil { // the guest starts
		return
	}
	l.stays.Store(true)
	x.Answer.Alone()
	if !answered || q.served {
		return
	}
	x.Await(func() { x.Must(x.Answer.Finish()) })
	x.Answer.Leave()
	if q.component != nil {
		x.Await(q.stopReading)
	}
	x.Request.Body = nil
	l.alone()
	select {
	case l.answered <- q.usage():
	default: // it was said before
	}
}
