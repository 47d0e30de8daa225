package runtime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	goruntime "runtime"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/timeslice"
	"github.com/perigee-edge/perigee/runtime/overload"
)

// maxGuestsPerCPU is the upper bound of the adaptive limit, in running guests per CPU. Guests blocked on I/O do not
// count.
const maxGuestsPerCPU = 32

// saturationWindow is how long Stats reports a revision as saturated after one of its requests was queued. The nodes
// that forward requests trust a load report for the same duration.
const saturationWindow = time.Second

// cpuLimiter limits how many guests use the CPU concurrently; see package overload. Guests blocked on I/O do not count.
// It is safe for concurrent use.
type cpuLimiter struct {
	metrics *Metrics

	mu      sync.Mutex // guards the fields below
	limiter *overload.Limiter
	flows   map[string]*overload.Flow // by function
	sweptAt time.Time
}

func newCPULimiter(m *Metrics) *cpuLimiter {
	n := goruntime.GOMAXPROCS(0)
	return &cpuLimiter{metrics: m, limiter: overload.New(n, maxGuestsPerCPU*n), flows: map[string]*overload.Flow{}}
}

// acquire waits for a CPU slot. The wait is short if another node can serve the request. The error is an *Overload or
// the cause of ctx.
func (l *cpuLimiter) acquire(ctx context.Context, function string, to http.ResponseWriter) error {
	began := time.Now()
	alone := isAlone(to)
	l.mu.Lock()
	w := l.limiter.Enter(l.flowLocked(function), alone, began)
	if w == nil {
		l.updateGaugesAndUnlock()
		return nil
	}
	decided := make(chan bool, 1)
	w.Decide = func(admitted bool) { decided <- admitted }
	busy, waiting := l.limiter.Busy(), l.limiter.Waiting()
	l.updateGaugesAndUnlock()
	defer func() { l.metrics.queueSeconds.Observe(time.Since(began).Seconds()) }()
	if a, ok := to.(Accepter); ok && alone { // acknowledge now, or the forwarding node would time out
		a.Accept()
	}
	timeout := time.NewTimer(min(w.Patience, queueLimit(ctx, began)))
	defer timeout.Stop()
	select {
	case admitted := <-decided:
		return l.admissionError(admitted, busy, waiting)
	case <-timeout.C:
	case <-ctx.Done():
	}
	l.mu.Lock()
	removed := l.limiter.GiveUp(w)
	l.updateGaugesAndUnlock()
	switch {
	case !removed: // the decision raced with the timeout
		return l.admissionError(<-decided, busy, waiting)
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return l.admissionError(false, busy, waiting)
}

// queueLimit returns how long after its arrival a request may wait to start. It is refused before its timeout, because that
// would leave the client in doubt whether the request has run.
func queueLimit(ctx context.Context, arrived time.Time) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(overload.Burst, deadline.Sub(arrived)/4*3)
	}
	return overload.Burst
}

func (l *cpuLimiter) admissionError(admitted bool, busy, waiting int) error {
	if admitted {
		return nil
	}
	return &Overload{Limit: LimitNodeProcessor, Detail: fmt.Sprintf("%d requests are running on this node and %d are queued", busy, waiting)}
}

// release releases the slot taken by acquire.
func (l *cpuLimiter) release(function string, cpuTime, cpuWaitTime time.Duration) {
	l.mu.Lock()
	l.limiter.Exit(l.flowLocked(function), cpuTime, cpuWaitTime, time.Now())
	l.updateGaugesAndUnlock()
}

// awaitIO releases the request's CPU slot while wait blocks on I/O.
func (l *cpuLimiter) awaitIO(function string, wait func()) {
	l.pause(function)
	defer l.resume(function) // wait may panic to abort the guest
	wait()
}

func (l *cpuLimiter) pause(function string) {
	l.mu.Lock()
	l.limiter.Pause(l.flowLocked(function), time.Now())
	l.updateGaugesAndUnlock()
}

func (l *cpuLimiter) resume(function string) {
	l.mu.Lock()
	l.limiter.Resume(l.flowLocked(function))
	l.updateGaugesAndUnlock()
}

// flowLocked returns the flow of a function's revisions and SQL statements.
func (l *cpuLimiter) flowLocked(function string) *overload.Flow {
	if f := l.flows[function]; f != nil {
		return f
	}
	if now := time.Now(); now.Sub(l.sweptAt) > time.Minute { // removed functions must not accumulate
		maps.DeleteFunc(l.flows, func(_ string, f *overload.Flow) bool { return f.Idle() })
		l.sweptAt = now
	}
	l.flows[function] = &overload.Flow{}
	return l.flows[function]
}

// updateGaugesAndUnlock updates the gauges and unlocks mu.
func (l *cpuLimiter) updateGaugesAndUnlock() {
	l.metrics.requestsOnCPU.Set(float64(l.limiter.Busy()))
	l.metrics.cpuLimit.Set(float64(l.limiter.Limit()))
	l.mu.Unlock()
}

// saturation returns the function's number of running requests and whether one was queued recently.
func (l *cpuLimiter) saturation(function string) (busy int, saturated bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.flowLocked(function).Crowded(saturationWindow, time.Now())
}

// CPUUse returns how the functions have used the CPUs in the last few seconds.
func (r *Runtime) CPUUse() timeslice.Usage { return r.engine.Scheduler().Usage() }

// Accepter is implemented by response writers that need to know when this node commits to serving a request.
type Accepter interface {
	// Accept is called one or more times before the guest runs. Afterwards, Invoke returns ErrOverloaded or
	// ErrNotLoaded only if the node turns out to lack the memory or the compiled code. Accept may block for a request
	// with a body. If the request is canceled in the meantime, the guest does not run.
	Accept()
}

// LastCandidate is implemented by response writers that know whether a request can fail over to another node.
type LastCandidate interface {
	// Alone reports whether only this node can serve the request, in which case it may be queued for longer.
	Alone() bool
}

func isAlone(w http.ResponseWriter) bool {
	lone, ok := w.(LastCandidate)
	return ok && lone.Alone()
}

// acknowledgeRequest acknowledges a request to its sender. It returns an error if the sender has canceled the request.
func (r *Runtime) acknowledgeRequest(ctx context.Context, rev *revision, w http.ResponseWriter, req *http.Request) error {
	a, ok := w.(Accepter)
	switch {
	case !ok:
		return nil
	case r.cpuLimiter != nil && req.Body != nil && req.Body != http.NoBody:
		r.cpuLimiter.awaitIO(rev.function, a.Accept)
	default:
		a.Accept()
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.DeadlineExceeded) {
		return fmt.Errorf("invoke %s: %w", rev.function, cause)
	}
	return nil
}
