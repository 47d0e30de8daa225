package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/jobs"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/lambdaapi"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// These limit the concurrent requests of a revision without limits.concurrency. An event waits with its body in memory.
const (
	maxInFlight       = 10_000
	maxEventsInFlight = 512
)

// ColdStarter is implemented by response writers that want to know whether a request has waited for a start.
type ColdStarter interface{ ColdStart(took time.Duration) }

// Invoke serves one request, with the outcomes of runtime.Runtime.Invoke. It may also return ErrDown, unless this node is
// the request's last candidate. The usage has no memory or fuel, which count for the instance instead.
func (e *Executor) Invoke(ctx context.Context, id perigee.RevisionID, w http.ResponseWriter, r *http.Request) (runtime.Usage, error) {
	p := e.poolOf(id)
	if p == nil {
		return runtime.Usage{}, runtime.ErrNotLoaded
	}
	return p.invoke(ctx, w, r)
}

func (p *pool) invoke(ctx context.Context, w http.ResponseWriter, r *http.Request) (runtime.Usage, error) {
	p.unused.Store(false)
	inFlight := int(p.inFlight.Add(1))
	defer p.inFlight.Add(-1)
	if limit := p.requestLimit(); inFlight > limit {
		return runtime.Usage{}, &runtime.Overload{Limit: runtime.LimitConcurrency, Detail: fmt.Sprintf("%d requests are running, which is the function's limit", limit)}
	}
	if a, ok := w.(runtime.Accepter); ok {
		a.Accept()
	}
	x := &exchange{ResponseWriter: w, pool: p, began: time.Now()}
	if limit := jobs.Timeout(p.manifest); limit > 0 && r.Header.Get("Perigee-Trigger") != "" {
		ctx, x.timeout = withTriggerTimeout(ctx, limit)
		defer x.timeout.stop()
	}
	r = r.WithContext(ctx)
	if r.Body != nil && r.Body != http.NoBody {
		x.body.Reader = r.Body
		r.Body = &x.body
		defer x.body.ended.Store(true)
		defer interruptReadOnCancel(ctx, w)()
	}
	var err error
	switch {
	case p.manifest.IsBackgroundWorker():
		http.Error(x, `This function takes no requests, because it has container.protocol = "none".`, http.StatusNotFound)
	case p.lambda != nil:
		err = x.invokeLambda(r)
	default:
		err = x.proxy(r)
	}
	err = rootCause(ctx, err)
	if _, failed := errors.AsType[*runtime.GuestError](err); failed {
		x.meter()
	}
	return x.usage(), err
}

// rootCause attributes the error of a canceled request to the cancellation. The exception is the timeout of a Lambda handler,
// which runs on after its client has left.
func rootCause(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil {
		return err
	}
	cause := context.Cause(ctx)
	if errors.Is(cause, context.DeadlineExceeded) {
		return &runtime.GuestError{Kind: runtime.GuestDeadline, Detail: "the process did not respond within limits.timeout"}
	}
	if guest, ok := errors.AsType[*runtime.GuestError](err); ok && guest.Kind == runtime.GuestDeadline {
		return err
	}
	return cause
}

func (p *pool) requestLimit() int {
	if p.lambda != nil {
		return cmp.Or(p.manifest.Limits.Concurrency, maxEventsInFlight)
	}
	return cmp.Or(p.manifest.Limits.Concurrency, maxInFlight)
}

func (e *Executor) poolOf(id perigee.RevisionID) *pool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pools[id]
}

// interruptReadOnCancel ends a read from a stalled client when ctx is done, until stop is called.
func interruptReadOnCancel(ctx context.Context, w http.ResponseWriter) (stop func()) {
	done := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		defer close(done)
		_ = http.NewResponseController(w).SetReadDeadline(time.Unix(1, 0)) // not all writers support deadlines
	})
	return func() {
		if !cancel() {
			<-done
		}
	}
}

// exchange is one request, and the writer of its response.
type exchange struct {
	http.ResponseWriter
	pool     *pool
	began    time.Time
	body     requestBody
	received io.Closer // the buffer behind body, if any
	response watchedBody
	event    *lambdaapi.Event // this is nil for a server
	timeout  *triggerTimeout  // this is nil for a client's request
	cold     bool             // the request has waited for a start
	metered  bool             // the request counts in the usage
	sent     bool             // the final response header is written
	bytesOut int64

	// These fields are only set with Spec.Attribution.
	run       *run
	exception string
	endUpload context.CancelFunc // this is nil unless the body has entered one of the uploadLanes
}

// acquire waits for an instance. The caller must release it.
func (x *exchange) acquire(ctx context.Context) (*instance, error) {
	began := time.Now()
	timeline.From(ctx).Enter(timeline.Queue)
	g := x.pool.acquire(ctx)
	for errors.Is(g.err, runtime.ErrNotLoaded) {
		reloaded := x.pool.executor.poolOf(x.pool.spec.Revision.ID)
		if reloaded == nil || reloaded == x.pool {
			return nil, ErrDown
		}
		x.pool = reloaded
		g = reloaded.acquire(ctx)
	}
	if g.err != nil {
		return nil, x.refusal(g.err)
	}
	x.cold = g.cold
	if g.cold {
		timeline.From(ctx).Rename(timeline.Queue, timeline.Start)
	}
	timeline.From(ctx).Enter(timeline.Transfer) // the body may be buffered before the instance sees it
	x.timeout.restart()
	if w, ok := x.ResponseWriter.(ColdStarter); ok && g.cold {
		w.ColdStart(time.Since(began))
	}
	x.meter()
	return g.instance, nil
}

// refusal returns the error of a request that got no instance. The cause may be local, so other nodes get their chance.
func (x *exchange) refusal(err error) error {
	if errors.Is(err, runtime.ErrOverloaded) {
		return err
	}
	// The node of a single instance is always the only candidate, although it has a standby.
	if w, ok := x.ResponseWriter.(runtime.LastCandidate); ok && (!w.Alone() || errors.Is(err, sandbox.ErrUnavailable)) {
		return fmt.Errorf("%w: %s", ErrDown, Reason(err))
	}
	return asGuestError(err)
}

// meter makes the request count in the usage. A request that is passed on to another node must not.
func (x *exchange) meter() {
	if w, ok := x.ResponseWriter.(runtime.Metered); ok && !x.metered {
		x.metered = true
		w.Meter(x.usage)
	}
}

func (x *exchange) usage() runtime.Usage {
	u := runtime.Usage{
		Start:     runtime.StartShared,
		Wall:      time.Since(x.began),
		Sent:      x.sent,
		BytesIn:   x.body.bytes.Load(),
		BytesOut:  x.bytesOut,
		Final:     true,
		Exception: x.exception,
	}
	if x.cold {
		u.Start = runtime.StartFresh
	}
	if x.event != nil {
		u.Exception = x.event.Exception
	}
	return u
}

// WriteHeader implements http.ResponseWriter.
func (x *exchange) WriteHeader(status int) {
	x.leaveLane()
	x.meter()
	x.timeout.restart()
	x.sent = status != http.StatusEarlyHints
	x.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (x *exchange) Write(p []byte) (int, error) {
	if !x.sent {
		x.WriteHeader(http.StatusOK)
	}
	x.timeout.restart()
	x.bytesOut += int64(len(p))
	return x.ResponseWriter.Write(p)
}

// Unwrap is for http.ResponseController.
func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

// requestBody counts the bytes of a request. A transport reads it in another goroutine, which may outlive Invoke.
type requestBody struct {
	io.Reader
	bytes   atomic.Int64
	touched atomic.Bool // a read has begun
	failed  atomic.Bool // the client's upload has broken off
	ended   atomic.Bool // Invoke has returned
}

func (b *requestBody) Read(p []byte) (int, error) {
	if b.ended.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	b.touched.Store(true)
	n, err := b.Reader.Read(p)
	b.bytes.Add(int64(n))
	if err != nil && err != io.EOF {
		b.failed.Store(true)
	}
	return n, err
}

// Close does nothing, because the gateway owns the body.
func (b *requestBody) Close() error { return nil }
