package runtime

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	goruntime "runtime"
	"sync"
	"time"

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

	mu      sync.Mutex // guards limiter, and the flows of all revisions
	limiter *overload.Limiter
}

func newCPULimiter(m *Metrics) *cpuLimiter {
	n := goruntime.GOMAXPROCS(0)
	return &cpuLimiter{metrics: m, limiter: overload.New(n, maxGuestsPerCPU*n)}
}

// acquire waits for a CPU slot. The wait is short if another node can serve the request. The error is an *Overload or
// the cause of ctx.
func (l *cpuLimiter) acquire(ctx context.Context, f *overload.Flow, to http.ResponseWriter) error {
	began := time.Now()
	lone, ok := to.(Lone)
	alone := ok && lone.Alone()
	l.mu.Lock()
	w := l.limiter.Enter(f, alone, began)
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
	timeout := time.NewTimer(w.Patience)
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

func (l *cpuLimiter) admissionError(admitted bool, busy, waiting int) error {
	if admitted {
		return nil
	}
	return &Overload{Limit: LimitNodeProcessor, Detail: fmt.Sprintf("%d requests are running on this node and %d are queued", busy, waiting)}
}

// release releases the slot taken by acquire.
func (l *cpuLimiter) release(f *overload.Flow, cpuTime, cpuWaitTime time.Duration) {
	l.mu.Lock()
	l.limiter.Exit(f, cpuTime, cpuWaitTime, time.Now())
	l.updateGaugesAndUnlock()
}

// awaitIO releases the request's CPU slot while wait blocks on I/O.
func (l *cpuLimiter) awaitIO(f *overload.Flow, wait func()) {
	l.mu.Lock()
	l.limiter.Pause(f, time.Now())
	l.updateGaugesAndUnlock()
	defer func() { // wait may panic to abort the guest
		l.mu.Lock()
		l.limiter.Resume(f)
		l.updateGaugesAndUnlock()
	}()
	wait()
}

// updateGaugesAndUnlock updates the gauges and unlocks mu.
func (l *cpuLimiter) updateGaugesAndUnlock() {
	l.metrics.requestsOnCPU.Set(float64(l.limiter.Busy()))
	l.metrics.cpuLimit.Set(float64(l.limiter.Limit()))
	l.mu.Unlock()
}

// saturation returns the flow's number of running requests and whether one was queued recently.
func (l *cpuLimiter) saturation(f *overload.Flow) (busy int, saturated bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return f.Crowded(saturationWindow, time.Now())
}

// Accepter is implemented by response writers that need to know when this node commits to serving a request.
type Accepter interface {
	// Accept is called one or more times before the guest runs. Afterwards, Invoke returns ErrOverloaded or
	// ErrNotLoaded only if the node turns out to lack the memory or the compiled code. Accept may block for a request
	// with a body. If the request is canceled in the meantime, the guest does not run.
	Accept()
}

// Lone is implemented by response writers that know whether a request can fail over to another node.
type Lone interface {
	// Alone reports whether only this node can serve the request, in which case it may be queued for longer.
	Alone() bool
}

// acknowledgeRequest acknowledges a request to its sender. It returns an error if the sender has canceled the request.
func (r *Runtime) acknowledgeRequest(ctx context.Context, rev *revision, w http.ResponseWriter, req *http.Request) error {
	a, ok := w.(Accepter)
	switch {
	case !ok:
		return nil
	case r.cpuLimiter != nil && req.Body != nil && req.Body != http.NoBody:
		r.cpuLimiter.awaitIO(&rev.limiterFlow, a.Accept)
	default:
		a.Accept()
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.DeadlineExceeded) {
		return fmt.Errorf("invoke %s: %w", rev.function, cause)
	}
	return nil
}
