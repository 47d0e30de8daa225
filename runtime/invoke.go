package runtime

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

// GuestError is a request failure caused by the guest. The node is healthy, and the request would fail in the same way
// on another node.
type GuestError = abi.GuestError

// The kinds of a GuestError.
const (
	GuestTrap             = abi.Trap
	GuestDeadline         = abi.Deadline
	GuestNoResponse       = abi.NoResponse
	GuestResponseTooLarge = abi.ResponseTooLarge
	GuestMemory           = abi.Memory
	GuestBadResponse      = abi.BadResponse
	GuestReturnedError    = abi.ReturnedError
	GuestFuel             = abi.Fuel
)

// Values of Usage.Start.
const (
	StartFresh  = "fresh"  // a new instance that ran the guest's start functions
	StartImage  = "image"  // a new instance created from a memory image of the initialized guest
	StartReset  = "reset"  // a reused instance, restored from the image
	StartShared = "shared" // a reused instance that keeps the state of earlier requests
)

// Overload identifies the exhausted resource. It matches ErrOverloaded.
type Overload struct {
	Limit  string // LimitConcurrency, LimitNodeMemory or LimitNodeProcessor
	Detail string
}

// Metered is implemented by response writers that track a request's resource usage while it runs.
type Metered interface {
	// Meter is called once before the response begins, with a function that returns the usage so far. That function may be
	// called from the writer's methods and after Invoke returns, but not from other goroutines.
	Meter(func() Usage)
}

// Values of GuestError.Limit and Overload.Limit.
const (
	LimitDepth         = abi.LimitDepth      // maximum call depth; only in GuestError
	LimitConcurrency   = "concurrency"       // limits.concurrency of the function
	LimitNodeMemory    = abi.LimitNodeMemory // the node's guest memory budget; in GuestError if it ends a request that has started
	LimitNodeProcessor = "node-processor"    // the node's adaptive limit on guests that use the CPU concurrently
)

// Error returns the limit and the detail.
func (e *Overload) Error() string { return ErrOverloaded.Error() + ": " + e.Detail }

// Is reports whether target is ErrOverloaded.
func (e *Overload) Is(target error) bool { return target == ErrOverloaded }

// Usage is the resource usage of one request. For a failed request, it covers the work up to the failure.
type Usage struct {
	Start       string        // StartFresh, StartImage, StartReset or StartShared
	Wall        time.Duration // from instance creation to the end of the response
	Init        time.Duration // the part of Wall before the guest saw the request
	Guest       time.Duration // Wall minus time blocked in host functions or waiting for the CPU, plus the time of SQL statements
	Fuel        uint64        // deterministic measure of computation, about one unit per instruction
	MemoryPages int           // final (and peak) size of linear memory in 64 KiB pages
	Sent        bool          // the response headers were sent, so it is too late for an error page
	BytesIn     int64         // request body bytes read
	BytesOut    int64         // response body bytes written by the guest
	Final       bool          // the guest has returned; only Wall still grows until the response is sent
	Exception   string        // the logged exception behind a 500 response, or ""
}

// errDeadline is the context cause when a request exceeds its function's timeout.
var errDeadline = errors.New("limits.timeout")

// Invoke serves one request with an isolated instance of a revision. The guest may pass the request on to next; a nil
// next responds with 404. req is not modified. Headers are written to w only once they are valid and final, which
// Usage.Sent reports.
//
// Outcomes:
//  1. nil: the response is complete. A guest that asked for it may still run: see BackgroundAccounter.
//  2. ErrNotLoaded or ErrOverloaded: the guest was not started, nothing was written; another node may
//     be tried.
//  3. a *GuestError: the guest failed. The caller must send an error response or, if Usage.Sent is true,
//     abort the response.
//  4. any other error: the request was canceled (the error wraps the cause of ctx) or the connection
//     failed. The caller handles Usage.Sent as in case 3. A guest that outlives its client has run to its end by then.
//
// A panic in next propagates to the caller. On a timeout, Invoke expires the connection's deadlines, if w supports
// that, so that a slow client cannot block it.
func (r *Runtime) Invoke(ctx context.Context, id perigee.RevisionID, w http.ResponseWriter, req *http.Request, next http.Handler) (usage Usage, err error) {
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.DeadlineExceeded) {
		return usage, fmt.Errorf("invoke %s: %w", id, cause) // already canceled; interrupting a guest would waste its instance
	}

	rev, err := r.acquireRevision(id)
	if err != nil {
		return usage, err
	}

	// A function's single instance, and one that receives WebSocket events, outlives the request.
	if b := rev.residentBinding(ctx, req); b != nil {
		return r.invokeResident(ctx, rev, b, w, req)
	}

	i, err := r.acquireInstance(ctx, rev, w, req)
	if err != nil {
		r.releaseRevision(rev)
		return usage, err
	}

	if next == nil {
		next = http.NotFoundHandler()
	}
	if rev.needsOwnTimeout(ctx) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, rev.timeout, errDeadline)
		defer cancel()
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)

	q := newInvocation(r, rev, i, w, req)
	q.abortRequest = abort
	q.holdsCPU = r.cpuLimiter != nil
	if m, ok := w.(Metered); ok {
		m.Meter(q.usage)
	}
	r.config.Metrics.inFlight.Inc()
	end := interruptIOOnCancel(ctx, w, q.exchange.Answer)
	defer func() { end(err == nil) }()

	// The guest survives a disconnect, but next should end with the client, as it would behind a native middleware.
	// rev.program is nil unless the module is a language engine.
	if rev.survivesDisconnect && rev.program == nil {
		next = q.withClientContext(ctx, next)
	}

	// Background work continues after Invoke returns, so it needs its own goroutine. A guest that only has to survive
	// a disconnect needs no more than its own context.
	if rev.hasBackgroundWork.Load() {
		return q.serveDetached(ctx, next)
	}
	if rev.survivesDisconnect || rev.watchesClient {
		guestCtx, release := q.detach(ctx)
		defer release()
		return q.serve(guestCtx, next)
	}
	return q.serve(ctx, next)
}

// needsOwnTimeout reports whether the revision's timeout has to end a request, because its context would not do so in time.
func (rev *revision) needsOwnTimeout(ctx context.Context) bool {
	if end, ok := ctx.Deadline(); ok {
		return rev.timeout > 0 && time.Until(end) > rev.timeout
	}
	return rev.timeout > 0 && !rev.spec.Patient
}

// serve runs the guest and then releases the request's resources.
func (q *invocation) serve(ctx context.Context, next http.Handler) (usage Usage, err error) {
	r, rev := q.runtime, q.rev
	defer r.releaseRevision(rev)
	q.instance.OnPreempt(q.preempt)
	if isTrigger(q.exchange.Request) {
		q.instance.OnShortage(q.preempt)
	}
	defer func() {
		usage = q.finishAndRelease()
		r.config.Metrics.inFlight.Dec()
		r.config.Metrics.droppedLogBytes.Add(float64(q.droppedLogBytes.Load()))
		r.config.Metrics.invokeSeconds.Observe(usage.Wall.Seconds())
		r.config.Metrics.invocations.WithLabelValues(outcomeLabel(usage, err)).Inc()
	}()
	if err = q.abandonedResult(q.run(ctx, next)); err != nil {
		r.countMemoryFailure(rev, err)
		return usage, fmt.Errorf("invoke %s: %w", rev.function, err)
	}
	q.noteCostlyPath()
	if q.lackedNodeMemory() { // JavaScript and Python survive that, and usually answer with 500
		r.countMemoryRefusal(rev)
		rev.logger.Warn("guest was denied memory", "reason", q.instance.Denied())
	}
	if names := q.exchange.Answer.Dropped(); len(names) > 0 {
		rev.logger.Warn("response headers dropped", "headers", names)
	}
	return usage, nil
}

// acquireRevision looks up a revision and reserves one of its concurrency slots.
func (r *Runtime) acquireRevision(id perigee.RevisionID) (*revision, error) {
	r.mu.RLock()
	rev, ok := r.revisions[id]
	if !ok {
		r.mu.RUnlock()
		return nil, fmt.Errorf("invoke %s: %w", id, ErrNotLoaded)
	}
	if rev.inFlight.Add(1) > rev.maxConcurrent {
		rev.inFlight.Add(-1)
		r.mu.RUnlock()
		return nil, r.recordRejection(rev, &Overload{Limit: LimitConcurrency, Detail: fmt.Sprintf("%d requests are running, which is the function's limit", rev.maxConcurrent)})
	}
	rev.refs.Add(1)
	r.inFlightRequests.Add(1)
	r.mu.RUnlock()
	rev.lastRequestNanos.Store(time.Now().UnixNano())
	return rev, nil
}

// acquireInstance waits for the CPU limiter and returns an instance, waking the revision if necessary.
func (r *Runtime) acquireInstance(ctx context.Context, rev *revision, w http.ResponseWriter, req *http.Request) (i *sandbox.Instance, err error) {
	arrived := time.Now()
	if r.cpuLimiter != nil {
		if err := r.cpuLimiter.acquire(ctx, rev.function, w); err != nil {
			return nil, r.recordRejection(rev, err)
		}
		defer func() {
			if err != nil {
				r.cpuLimiter.release(rev.function, 0, 0) // the guest has not run, so there are no times to record
			}
		}()
	}

	spent := timeline.From(ctx)
	spent.Enter(timeline.Start)
	if rev.codeUnmapped.Load() {
		if err := r.acknowledgeRequest(ctx, rev, w, req); err != nil { // acknowledge first, because waking is slow
			return nil, err
		}
		if err := r.wakeRevision(ctx, rev); err != nil {
			return nil, fmt.Errorf("invoke %s: %w", rev.function, err)
		}
		r.unmapIdleRevisions() // the woken code may have exceeded the budget for mapped code
	}

	i, err = r.getInstance(ctx, rev, allowPooled)
	if errors.Is(err, sandbox.ErrMemory) && isAlone(w) && rev.module.ExpectsMemory() {
		// No other node can take the request, and memory should be free soon, so it waits instead of being rejected.
		if err := r.acknowledgeRequest(ctx, rev, w, req); err != nil {
			return nil, err
		}
		previousPhase := spent.Enter(timeline.Queue)
		defer spent.Enter(previousPhase)
		queued, cancel := context.WithDeadline(ctx, arrived.Add(queueLimit(ctx, arrived)))
		defer cancel()
		i, err = rev.module.WaitLong(queued) // It keeps its CPU slot, which bounds the number of such requests.
	}
	if err != nil {
		return nil, r.recordRejection(rev, &Overload{Limit: LimitNodeMemory, Detail: err.Error()})
	}

	// This tells the gateway that this node takes the request, so it comes as late as possible. It may be repeated, and
	// fails only if the sender has canceled the request.
	if err := r.acknowledgeRequest(ctx, rev, w, req); err != nil {
		i.End(true) // it has not run, so it is clean and can return to the pool
		return nil, err
	}
	return i, nil
}

func (r *Runtime) releaseRevision(rev *revision) {
	rev.inFlight.Add(-1)
	rev.unref()
	r.inFlightRequests.Done()
}

// recordRejection records the metrics for a rejected request and wraps its error.
func (r *Runtime) recordRejection(rev *revision, err error) error {
	if full := (*Overload)(nil); errors.As(err, &full) {
		r.config.Metrics.invocations.WithLabelValues("overloaded").Inc()
		r.config.Metrics.overloadRejections.WithLabelValues(full.Limit).Inc()
		if full.Limit == LimitNodeMemory {
			r.countMemoryRefusal(rev)
		}
	}
	return fmt.Errorf("invoke %s: %w", rev.function, err)
}

// interruptIOOnCancel interrupts client I/O when ctx is done, because a guest blocked in I/O cannot notice its
// deadline. The returned function stops watching ctx. It also clears the write deadline if the response is complete or
// has not started, so that the caller can still send an error.
func interruptIOOnCancel(ctx context.Context, w http.ResponseWriter, a *abi.Answer) (end func(complete bool)) {
	c := http.NewResponseController(w)
	done := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(done)
		_ = c.SetReadDeadline(time.Unix(1, 0)) // not all writers support deadlines
		_ = c.SetWriteDeadline(time.Unix(1, 0))
	})
	return func(complete bool) {
		if stop() {
			return
		}
		<-done
		if complete || !a.Sent() {
			_ = c.SetWriteDeadline(time.Time{})
		}
	}
}

// outcomeLabel returns the value of an invocation's "outcome" metric label.
func outcomeLabel(u Usage, err error) string {
	var guest *GuestError
	switch {
	case err == nil && u.Exception != "":
		return "exception"
	case err == nil:
		return "ok"
	case errors.As(err, &guest):
		return string(guest.Kind)
	case errors.Is(err, ErrOverloaded):
		return "overloaded"
	case errors.Is(err, context.Canceled):
		return "canceled"
	}
	return "failed"
}
