package process

import (
	"cmp"
	"context"
	"errors"
	goruntime "runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/container/lambdaapi"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

const (
	// Without limits.concurrency, gateways prefer other replicas beyond these numbers of requests. The second is also the
	// largest number of instances.
	defaultServerSlots = 256
	defaultLambdaSlots = 32

	// The delay before a restart doubles with each failure, and is reset by an instance that runs for stableTime. Requests
	// wait through a delay of up to maxCrashBackoff. That is also the longest delay after an instance has taken requests,
	// so that a client that can crash it does not cause a long outage.
	minBackoff      = 100 * time.Millisecond
	maxCrashBackoff = time.Second
	maxStartBackoff = 30 * time.Second
	stableTime      = 10 * time.Second
)

// pool has the instances of one revision, and the requests that wait for one.
type pool struct {
	executor *Executor
	spec     Spec
	manifest *perigee.Manifest
	lambda   *lambdaapi.Function // this is nil for a server
	logRate  *abi.LogRate
	inFlight atomic.Int32
	unused   atomic.Bool // it was loaded in advance, and has had no request
	lanes    uploadLanes

	// Executor.mu guards the fields below.
	instances []*instance  // the instances that have not been retired, oldest first
	waiting   []chan grant // the requests without an instance, oldest first
	loaded    bool         // Load has succeeded
	closed    bool
	pinned    bool          // see Executor.Pin
	spent     bool          // the budget has stopped an instance, so only a request starts another
	usedAt    time.Time     // the latest time at which an instance was wanted
	startTime time.Duration // the duration of the latest start

	erasedData string // the latest data that has ended with an instance

	failure  error // the latest crash or failed start
	failedAt time.Time
	failures int  // the number of consecutive failures
	down     bool // no instance has been up since the failure
	retryAt  time.Time

	replacements replacements
}

// grant is the answer to a request for an instance.
type grant struct {
	instance *instance
	cold     bool // the request has waited for this instance to start
	err      error
}

func (e *Executor) newPool(spec Spec) *pool {
	p := &pool{executor: e, spec: spec, manifest: &spec.Revision.Manifest, logRate: abi.NewLogRate(), lanes: newUploadLanes()}
	p.unused.Store(spec.InAdvance)
	if p.manifest.Container.Protocol == perigee.ProtocolLambda {
		p.lambda = lambdaapi.NewFunction(p.manifest)
	}
	return p
}

// subject names an instance in messages.
func (p *pool) subject() string {
	if p.manifest.RunsOnV8() {
		return "the V8 process"
	}
	return "the container"
}

func (p *pool) slots() int {
	if p.lambda != nil {
		return cmp.Or(p.manifest.Limits.Concurrency, defaultLambdaSlots)
	}
	return cmp.Or(p.manifest.Limits.Concurrency, defaultServerSlots)
}

// acquire waits for an instance. The caller must release it.
func (p *pool) acquire(ctx context.Context) grant {
	mu := &p.executor.mu
	mu.Lock()
	p.usedAt, p.spent = time.Now(), false
	if in := p.takeLocked(); in != nil {
		mu.Unlock()
		return grant{instance: in}
	}
	granted := make(chan grant, 1)
	p.waiting = append(p.waiting, granted)
	p.dispatchLocked(nil)
	mu.Unlock()
	select {
	case g := <-granted:
		return g
	case <-ctx.Done():
	}
	mu.Lock()
	defer mu.Unlock()
	if i := slices.Index(p.waiting, granted); i >= 0 {
		p.waiting = slices.Delete(p.waiting, i, i+1)
		return grant{err: context.Cause(ctx)}
	}
	return <-granted
}

// takeLocked assigns a request to an instance that has room, or returns nil. It prefers the oldest, so that surplus ones
// become idle.
func (p *pool) takeLocked() *instance {
	for _, in := range p.instances {
		if in.state == ready && (p.lambda == nil || in.requests == 0) {
			in.requests++
			in.trackBusyLocked(time.Now())
			return in
		}
	}
	return nil
}

// release ends a request's use of an instance.
func (p *pool) release(in *instance) {
	p.executor.mu.Lock()
	defer p.executor.mu.Unlock()
	in.requests--
	in.usedAt = time.Now()
	in.trackBusyLocked(in.usedAt)
	switch {
	case in.state == finishing:
		in.state = ready
	case in.state == retired && in.requests == 0:
		close(in.drained)
	}
	p.dispatchLocked(nil)
}

func (p *pool) awaitReady(ctx context.Context) error {
	g := p.acquire(ctx)
	if g.err == nil {
		p.release(g.instance)
	}
	return g.err
}

// dispatchLocked gives free instances to the waiting requests, and starts more if necessary. fresh is the instance that
// has just started, if any.
func (p *pool) dispatchLocked(fresh *instance) {
	for len(p.waiting) > 0 {
		in := p.takeLocked()
		if in == nil {
			break
		}
		p.waiting[0] <- grant{instance: in, cold: in == fresh}
		p.waiting = p.waiting[1:]
	}
	if len(p.waiting) == 0 {
		return
	}
	var err error
	switch delay := time.Until(p.retryAt); {
	case p.closed:
		err = runtime.ErrNotLoaded
	case delay > maxCrashBackoff:
		err = p.failure
	case delay <= 0 && p.needsInstanceLocked():
		err = p.startLocked()
	}
	if err != nil {
		p.refuseLocked(err)
	}
}

// needsInstanceLocked reports whether the waiting requests need another instance. Starts compete for the CPU, so a burst
// begins only one for each core at a time.
func (p *pool) needsInstanceLocked() bool {
	if p.lambda == nil {
		return len(p.instances) == 0
	}
	soon := 0
	for _, in := range p.instances {
		if in.state != ready {
			soon++
		}
	}
	return soon < min(len(p.waiting), goruntime.GOMAXPROCS(0)) && len(p.instances) < p.slots()
}

// refuseLocked fails the waiting requests, unless another instance will take them.
func (p *pool) refuseLocked(err error) {
	if len(p.instances) > 0 {
		return
	}
	for _, granted := range p.waiting {
		granted <- grant{err: err}
	}
	p.waiting = nil
}

// wakeLocked starts the first instance without a request.
func (p *pool) wakeLocked() {
	if p.loaded && !p.closed && !p.spent && len(p.instances) == 0 && !time.Now().Before(p.retryAt) {
		_ = p.startLocked() // Failures reports the error
	}
}

func (p *pool) startLocked() error {
	in, err := p.addInstanceLocked()
	if err == nil {
		p.executor.goroutines.Go(in.run)
	} else if len(p.instances) == 0 {
		p.noteFailureLocked(err)
	}
	return err
}

func (p *pool) addInstanceLocked() (*instance, error) {
	if p.executor.closed {
		return nil, runtime.ErrNotLoaded
	}
	if err := p.executor.makeRoomLocked(p, len(p.instances) == 0); err != nil {
		return nil, err
	}
	in := newInstance(p)
	p.instances = append(p.instances, in)
	p.executor.reserveLocked(in, p.startMemory())
	return in, nil
}

// markReady lets a new instance take requests.
func (p *pool) markReady(in *instance) {
	p.executor.mu.Lock()
	defer p.executor.mu.Unlock()
	if in.state == retired {
		return
	}
	in.state, in.usedAt, in.readyAt = ready, time.Now(), time.Now()
	p.startTime, p.down = time.Since(in.createdAt), false
	p.executor.cfg.Metrics.startSeconds.Observe(p.startTime.Seconds())
	p.dispatchLocked(in)
	p.executor.cfg.Changed()
}

func (p *pool) isUpLocked() bool {
	return slices.ContainsFunc(p.instances, func(in *instance) bool { return in.state != starting })
}

// fail retires an instance that has crashed or cannot start, and schedules the restart. It does nothing if the instance is
// retired already.
func (p *pool) fail(in *instance, err error) {
	if p.recordFailure(in, err) {
		in.output.report(Reason(err))
	}
}

func (p *pool) recordFailure(in *instance, err error) (recorded bool) {
	p.executor.mu.Lock()
	defer p.executor.mu.Unlock()
	if in.state == retired {
		return false
	}
	started := in.state != starting
	if started && time.Since(in.readyAt) >= stableTime {
		p.failures = 0
	}
	longest := maxStartBackoff
	if in.calls.hadRequest() || errors.Is(err, sandbox.ErrUnavailable) {
		longest = maxCrashBackoff
	}
	p.failures++
	delay := min(backoff.After(p.failures, minBackoff, longest), longest)
	p.retryAt = time.Now().Add(delay)
	time.AfterFunc(delay, p.retry)
	switch guest, _ := err.(*runtime.GuestError); {
	case errors.Is(err, errGrown):
		p.retireLocked(in, stopGrown)
	case guest != nil && guest.Kind == runtime.GuestDeadline && p.lambda == nil:
		p.retireLocked(in, stopHung)
	case started:
		p.retireLocked(in, stopCrashed)
	default:
		p.retireLocked(in, stopStartFailed)
		p.refuseLocked(err)
	}
	p.noteFailureLocked(err)
	return true
}

func (p *pool) noteFailureLocked(err error) {
	wasDown := p.down
	p.failure, p.failedAt, p.down = err, time.Now(), !p.isUpLocked()
	if p.down != wasDown {
		p.executor.cfg.Changed()
	}
}

// retry runs at the end of a backoff. It replaces an instance that would still be running.
func (p *pool) retry() {
	p.executor.mu.Lock()
	defer p.executor.mu.Unlock()
	p.dispatchLocked(nil)
	if p.pinned || time.Since(p.usedAt) < p.manifest.Container.IdleTimeout() {
		p.wakeLocked()
	}
}

// retireIfIdle retires an instance that has been idle for long enough. It returns the time until the next check.
func (p *pool) retireIfIdle(in *instance) time.Duration {
	p.executor.mu.Lock()
	defer p.executor.mu.Unlock()
	limit := p.manifest.Container.IdleTimeout()
	if !p.mayStopLocked(in) || p.manifest.RunsOnV8() {
		return limit
	}
	if left := limit - time.Since(in.usedAt); left > 0 {
		return left
	}
	p.failures = 0
	p.retireLocked(in, stopIdle)
	return limit
}

// mayStopLocked reports whether nothing needs an instance at the moment.
func (p *pool) mayStopLocked(in *instance) bool {
	if p.manifest.IsBackgroundWorker() || in.hasDatabase {
		return false
	}
	return in.state == ready && in.requests+in.sockets == 0 && !(p.pinned && in == p.instances[0])
}

func (p *pool) retire(in *instance, why stopReason) {
	p.executor.mu.Lock()
	defer p.executor.mu.Unlock()
	p.spent = p.spent || why == stopBudget
	if why == stopBudget && p.manifest.IsBackgroundWorker() {
		p.executor.goroutines.Go(p.resumeWithBudget)
	}
	p.retireLocked(in, why)
	p.dispatchLocked(nil)
}

// retireLocked takes an instance out of service. Its goroutine stops it after its last request.
func (p *pool) retireLocked(in *instance, why stopReason) {
	if in.state == retired {
		return
	}
	in.state = retired
	p.instances = slices.DeleteFunc(p.instances, func(other *instance) bool { return other == in })
	in.endService()
	if in.requests == 0 {
		close(in.drained)
	}
	if in.requests == 0 || why == stopCrashed || why == stopTimeout {
		p.executor.freeLocked(in)
	}
	p.executor.cfg.Metrics.stops.WithLabelValues(string(why)).Inc()
	p.executor.cfg.Changed()
}

func (p *pool) closeLocked() {
	p.closed = true
	for len(p.instances) > 0 {
		p.retireLocked(p.instances[0], stopUnloaded)
	}
	p.refuseLocked(runtime.ErrNotLoaded)
}
