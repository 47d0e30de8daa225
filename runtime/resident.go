package runtime

import (
	"container/list"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

const (
	// maxStopTime limits how long a stopped instance may finish its requests and background work.
	maxStopTime = 30 * time.Second
	// maxFinishTime limits how long a stopped server may go on with the requests that it has accepted, since a stream may be
	// endless. Its maxStopTime begins afterwards.
	maxFinishTime = 10 * time.Minute
	// maxSharedConnections is how many connections an instance that serves all requests may have open.
	maxSharedConnections = 1024
	// renewalInterval is how often the limits of an instance that only timers wake are renewed.
	renewalInterval = time.Second
	// An instance's usage is recorded at least this often while it is busy, and while it is idle.
	busyRecordInterval = time.Second
	idleRecordInterval = 10 * time.Second
	// An instance's private pages are counted again after this much fuel, but not more often than measureInterval.
	measureFuel     = 1 << 20
	measureInterval = 200 * time.Millisecond
)

// resident is an instance that takes events from a mailbox, in one call of its guest that lasts until it is stopped.
// One goroutine runs the guest, and another supervises it.
//
// The limits of a request apply to each event. The instance holds no concurrency slot and no slot in the CPU limiter,
// and no time slice while it waits.
type resident struct {
	runtime *Runtime
	rev     *revision
	key     string // see mailbox.Binding; "" = the instance ends with its only request
	lease   mailbox.Lease
	mailbox *mailbox.Mailbox
	object  *residentObject // nil unless the instance is a Durable Object
	q       *invocation
	ctx     context.Context
	kill    context.CancelCauseFunc
	busy    chan struct{} // signaled when there is usage to record or a deadline to watch
	idle    chan struct{} // signaled when no request or socket is left
	ended   chan struct{} // closed when the guest has returned and its memory is free
	result  error         // see RunObject; set before ended is closed
	recency *list.Element // in residents.droppable, whose mutex guards it

	runningSince atomic.Int64 // Unix nanoseconds at which the guest woke or took its event; 0 while it waits
	lastEvent    atomic.Int64 // Unix nanoseconds
	shortages    atomic.Int64 // times that the node has denied it memory
	triggers     atomic.Int32 // requests of triggers that are in progress

	awaitsOnlyEvents atomic.Bool // the guest is waiting, and has no timers or I/O
	droppedWithWork  atomic.Bool

	// These belong to the guest's goroutine.
	renewedAt    time.Time
	measuredAt   time.Time
	measuredFuel uint64
	countedBytes int64     // the instance's memory in the totals of residents
	shortage     *shortage // nil unless replaceIfExhausted has one to judge

	mu    sync.Mutex    // guards usage
	usage mailbox.Usage // totals, as of the guest's last event or wait
}

// newResident prepares an instance, without running it. host is the host name of its first request.
func newResident(r *Runtime, rev *revision, i *sandbox.Instance, key, host string, lease mailbox.Lease) *resident {
	s := &resident{
		runtime: r,
		rev:     rev,
		key:     key,
		lease:   lease,
		busy:    make(chan struct{}, 1),
		idle:    make(chan struct{}, 1),
		ended:   make(chan struct{}),
	}
	s.ctx, s.kill = context.WithCancelCause(context.WithoutCancel(lease.Context))
	s.ctx = tracing.With(s.ctx, nil) // each event brings its own; see followTrace
	var timelines *timeline.Shared
	if key != "" {
		timelines = &timeline.Shared{}
		s.ctx = timelines.Context(s.ctx)
	}
	s.mailbox = mailbox.New(mailbox.Config{
		Budget:    residentBudget{r, rev},
		Outbound:  rev.outboundTransport,
		Objects:   rev.spec.Objects,
		Resident:  true,
		OnPost:    func() { wake(s.busy) },
		OnIdle:    func() { wake(s.idle) },
		Timelines: timelines,
	})
	q := newInvocation(r, rev, i, discardWriter{}, &http.Request{
		Method: http.MethodOptions,
		Host:   host,
		URL:    &url.URL{Path: "/"},
		Header: http.Header{},
	})
	s.q, q.resident, q.mailbox = q, s, s.mailbox
	q.wasiPreview1.AllowMoreOpens(s.extraConnections())
	q.exchange.Await, q.exchange.Linger, q.exchange.Outlive = s.await, nil, nil
	q.scope.Isolate = func() scope.Isolation { return s.mailbox.Isolate() } // an object replaces the mailbox
	s.mailbox.Attach(s.guest())
	s.lastEvent.Store(time.Now().UnixNano())
	s.countMemory(i.Reserved())
	return s
}

// isServer reports whether the instance is that of isolation = "server", and not one for a probe or an object.
func (s *resident) isServer() bool { return s.key != "" && s.rev.spec.Isolation == "server" }

// extraConnections returns how many more handles than a request the instance may have open. s may be nil.
func (s *resident) extraConnections() int {
	if s == nil || s.key == "" {
		return 0
	}
	return maxSharedConnections - tcp.MaxOpen
}

func (s *resident) guest() mailbox.Guest {
	sockets := s.q.requestSockets()
	return mailbox.Guest{
		Wake:        sockets.Wake(),
		Notify:      sockets.NotifyGuest,
		BeginEvent:  s.beginEvent,
		TraceEnded:  s.followTrace,
		Exception:   s.q.exchange.Log.TakeException,
		Calling:     s.q.outbound.Active,
		BeforeWrite: s.q.beforeWrite,
		OnDial:      s.watchHandles("outbound WebSockets", leakedAfter),
		OnCall:      s.watchHandles("calls to Durable Objects", stuckAfter),
	}
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// start runs the guest and its supervisor. The caller holds a reference to the revision.
func (s *resident) start() {
	s.rev.refs.Add(1)
	s.runtime.inFlightRequests.Add(1)
	s.runtime.config.Metrics.residents.Inc()
	s.runningSince.Store(time.Now().UnixNano())
	s.q.wasiPreview1.OnOpen(s.watchHandles("files", leakedAfter))
	s.q.outbound.OnOpen = s.watchHandles("outbound requests", stuckAfter)
	s.q.outbound.Limits.Open += mailbox.SparePlaces // an object's constructor runs before the first event
	s.q.instance.OnPreempt(s.preempt)
	s.q.instance.OnShortage(s.noteShortage)
	go s.run()
	go s.supervise()
}

// errResidentStopped ends a guest that has had its time to finish.
var errResidentStopped = errors.New("the instance was stopped")

func (s *resident) run() {
	heap.GrowStack()
	if s.key == "" && s.object == nil {
		s.rev.connectionInstances.Add(1)
		defer s.rev.connectionInstances.Add(-1)
	}
	err := s.q.run(s.ctx, nil)
	if s.object != nil {
		s.result = s.objectResult(err)
	} else {
		s.closeMailbox(err)
	}
	s.logLostWork()
	s.q.instanceReusable = s.isReusable(err)
	s.kill(nil)
	s.publishUsage()

	// The next object would be charged for the pages that this one has collected, for as long as it lives. Those of Workflows
	// are all alike, and often end within milliseconds.
	if s.object != nil && s.object.Workflow == nil {
		s.q.instance.ReleasePagesAtEnd()
	}
	s.q.finishAndRelease()
	s.countMemory(0)
	s.runtime.residents.remove(s)
	close(s.ended)
}

// isReusable reports whether an instance whose guest has ended with err may be reset and used again. Creating one costs more
// than a handshake or the start of an object.
func (s *resident) isReusable(err error) bool {
	switch {
	case s.q.instance.Shared(): // it would not be reset
		return false
	case s.object != nil:
		return errors.Is(s.result, mailbox.ErrAsleep)
	}

	// Returning without a response is the guest's normal end.
	failure, failed := errors.AsType[*GuestError](err)
	returned := err == nil || (failed && gaveUp(failure))
	return s.key == "" && returned && s.ctx.Err() == nil
}

// closeMailbox fails the requests that are left when the guest has ended with err.
func (s *resident) closeMailbox(err error) {
	failure, failed := errors.AsType[*GuestError](context.Cause(s.ctx))
	if !failed {
		failure, failed = errors.AsType[*GuestError](err)
	}
	select {
	case <-s.mailbox.Stopping(): // Returning without a response is the guest's normal end.
		failed = failed && !gaveUp(failure)
	default:
		if !failed {
			failure, failed = &GuestError{Kind: GuestNoResponse, Detail: "the program stopped taking events"}, true
			if err != nil { // for example, a database has lost what the guest had read
				failure.Detail += ": " + err.Error()
			}
		}
	}
	if failed {
		text := "the instance failed: " + failure.Error()
		if s.key == "" && s.object == nil { // the status reports the failures of the other instances by their lease
			s.q.exchange.Log.Uncaught("a WebSocket handler", text)
		} else {
			s.q.exchange.Log.Line(slog.LevelError, []byte(text))
		}
		if s.lease.Failed != nil {
			s.lease.Failed(failure)
		}
	} else if errors.Is(context.Cause(s.ctx), mailbox.ErrShortage) {
		failure = errPreempted
	} else {
		failure = &GuestError{Kind: GuestDeadline, Detail: "the instance was stopped before it had responded"}
	}
	s.mailbox.Close(failure)
}

// await replaces invocation.awaitIO.
func (s *resident) await(f func()) {
	s.replaceIfExhausted()

	idle := s.q.pollsOneSource()
	s.measure()
	if s.object != nil {
		s.object.awaitedWork = !idle
		s.object.declined.Store(s.mailbox.TakeDeclined() && !idle)
	}
	s.publishUsage()
	if s.q.cpuLimit.limit > 0 && (s.object != nil || !s.mailbox.Neglected()) {
		s.q.cpuLimit.reset(s.q.times())
	}
	s.runningSince.Store(0)
	s.awaitsOnlyEvents.Store(idle)
	s.q.awaitIO(f)
	s.awaitsOnlyEvents.Store(false)
	s.mailbox.RecheckTrace()
	s.followTrace()
	now := time.Now()
	s.runningSince.Store(now.UnixNano())
	wake(s.busy)
	if now.Sub(s.renewedAt) >= renewalInterval {
		s.renew(now)
	}
}

// measure lowers an instance's part of the residents' budget to its private pages, or raises it as they grow. Most of its
// linear memory is the image that all instances share.
func (s *resident) measure() {
	i := s.q.instance
	if !s.measuredAt.IsZero() && (i.Fuel()-s.measuredFuel < measureFuel || time.Since(s.measuredAt) < measureInterval) {
		return
	}
	s.measuredAt, s.measuredFuel = time.Now(), i.Fuel()
	i.ReservePrivatePages()
	s.countMemory(i.Reserved())
	if s.object != nil {
		s.objectMeasured()
	}
}

// beginEvent is called when the guest takes an event, which belongs to the request with the given ID.
func (s *resident) beginEvent(requestID string) {
	now := time.Now()
	s.runningSince.Store(now.UnixNano())
	s.lastEvent.Store(now.UnixNano())
	if s.object != nil {
		s.object.EndTurn()
	}
	s.q.cpuLimit.reset(s.q.times())
	s.q.scope.NoteInput()
	s.q.exchange.Must(s.q.scope.Leases.Err()) // the instance could never write again
	s.q.outbound.Limits.Open = s.mailbox.OutboundPlaces() + mailbox.SparePlaces
	s.runtime.residents.touch(s)
	s.publishUsage()
	s.q.exchange.Log.TakeException() // it must not be blamed for a later response
	onLogLine := s.rev.onLogLine
	if s.object != nil {
		onLogLine = s.object.onLogLine
	}
	s.q.exchange.Log.Tag(requestID, onLogLine)
	s.followTrace()
	s.renew(now)
}

// followTrace attributes the guest's next calls and log lines to the trace that it is working for.
func (s *resident) followTrace() {
	trace := s.mailbox.Trace()
	s.q.outbound.Trace, s.q.exchange.Log.Trace = trace, trace.TraceID()
}

// renew resets the limits that apply per request.
func (s *resident) renew(now time.Time) {
	q := s.q
	s.renewedAt = now
	q.settleHostWork()
	q.instance.RenewFuel(s.rev.fuelLimit)
	q.earlierFuel = q.instance.Fuel()
	q.settleHostWork()
	q.exchange.Log.Renew()
	q.outbound.Renew()
	q.wasiPreview1.Renew()
	q.sockets.NextRequest()
	if q.shared != nil {
		q.shared.sockets.NextRequest()
	}
	if q.component != nil {
		q.component.Renew()
	}
}

// publishUsage makes the instance's usage visible to the supervisor.
func (s *resident) publishUsage() {
	i := s.q.instance
	s.countMemory(i.Reserved())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage.Fuel, s.usage.Guest, s.usage.MemoryPages = i.Fuel(), time.Since(s.q.started)-i.Waited()+s.q.scope.Computed(), int(i.MemorySize()/pageBytes)
	s.usage.MemoryBytes = i.Reserved()
	if s.object != nil {
		s.usage.MemoryPages = min(s.usage.MemoryPages, int(s.usage.MemoryBytes/pageBytes))
	}
}

func (s *resident) countMemory(bytes int64) {
	if bytes != s.countedBytes {
		residentBudget{s.runtime, s.rev}.count(bytes - s.countedBytes)
		s.countedBytes = bytes
	}
}

// stop closes the instance's sockets with a code, and lets it finish its requests and background work.
func (s *resident) stop(code int, reason string) {
	if s.object == nil {
		s.mailbox.Stop(code, reason)
	} else if s.object.stopped.CompareAndSwap(false, true) {
		s.object.stopping <- &mailbox.Reset{Code: code, Reason: reason}
	}
}

const restartReason = "the function is restarting"

// supervise records the instance's usage, enforces its timeout and stops it when its lease ends.
func (s *resident) supervise() {
	r := s.runtime
	defer r.inFlightRequests.Done()
	defer func() { s.q = nil }() // Stopped timers refer to s for a while, and the engine's tables are large.
	defer s.rev.unref()
	defer r.config.Metrics.residents.Dec()
	defer s.lease.Release()
	defer context.AfterFunc(s.lease.Context, func() { s.stop(websocket.CloseRestart, restartReason) })()

	busyInterval, stopTime := busyRecordInterval, maxStopTime
	if t := s.rev.timeout; t > 0 {
		// The timeout is checked only when the timer fires, so it has to fire several times within the timeout.
		busyInterval, stopTime = min(busyInterval, t/4), min(stopTime, t)
	}

	meter, watch := residentMeter{resident: s}, residentWatch{resident: s}
	defer meter.record()

	// The timer fires often while the guest works. Otherwise it fires rarely, until s.busy announces new work.
	timer := time.NewTimer(busyInterval)
	defer timer.Stop()
	var busy <-chan struct{} // nil while the timer runs for busyInterval
	var overdue <-chan time.Time
	var finished <-chan struct{}
	for stopping := s.mailbox.Stopping(); ; {
		select {
		case <-s.ended:
			return
		case <-s.idle:
			if s.key == "" { // no later request can address this instance
				s.stop(websocket.CloseNormal, "")
			}
		case <-stopping:
			finished, stopping = stopping, nil
			if s.isServer() {
				finished, overdue = s.mailbox.Drained(), time.After(maxFinishTime)
			}
		case <-finished:
			// The guest has stopTime to end by itself.
			finished, overdue = nil, time.After(stopTime)
		case <-overdue:
			if s.triggers.Load() > 0 { // their own timeout ends them
				overdue = time.After(stopTime)
			} else {
				s.kill(errResidentStopped)
			}
		case <-busy:
			busy = nil
			timer.Reset(busyInterval)
		case <-timer.C:
			working := watch.killIfStuck(busyInterval)
			if err := meter.record(); err != nil {
				s.stop(websocket.CloseOverloaded, "the function's budget is spent")
			}

			busy = nil
			if working {
				timer.Reset(busyInterval)
			} else {
				busy = s.busy
				timer.Reset(idleRecordInterval)
			}
		}
	}
}

// residentMeter turns an instance's totals into the usage of each period.
type residentMeter struct {
	resident *resident
	recorded mailbox.Usage
}

func (m *residentMeter) record() error {
	s := m.resident
	s.mu.Lock()
	total := s.usage
	s.mu.Unlock()
	total.Wall = time.Since(s.q.started)
	if s.object != nil && s.object.Workflow != nil { // waits cost nothing
		total.Wall = s.object.Workflow.StepTime()
	} else if s.key != "" { // neither does an idle instance
		total.Wall = m.recorded.Wall + max(s.mailbox.TakeOccupied(), total.Guest-m.recorded.Guest)
	}
	u := mailbox.Usage{
		Wall:        total.Wall - m.recorded.Wall,
		Guest:       max(0, total.Guest-m.recorded.Guest),
		Fuel:        total.Fuel - m.recorded.Fuel,
		MemoryPages: total.MemoryPages,
	}
	u.BytesIn, u.BytesOut = s.mailbox.TakeTraffic()
	u.Calls, u.MemoryBytes = s.mailbox.TakeCalls(), total.MemoryBytes
	m.recorded = total
	s.rev.lastRequestNanos.Store(time.Now().UnixNano())
	s.runtime.config.Metrics.droppedLogBytes.Add(float64(s.q.droppedLogBytes.Swap(0)))
	if s.key != "" && u.Wall == 0 && u.Fuel == 0 {
		return nil
	}
	return s.lease.Record(u)
}
