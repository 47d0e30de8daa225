package runtime

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

const (
	// An object's instance ends after this long without an event: hibernateAfter if it has no work, and the others if it
	// has that work but no sockets.
	hibernateAfter     = 10 * time.Second
	abandonTimersAfter = 2 * time.Minute
	abandonWorkAfter   = 15 * time.Minute

	// objectStopTime is how long a stopped instance may finish its calls, while further ones wait for its successor.
	objectStopTime = 2 * time.Second
	// concurrentObjectStarts limits the instances of a revision that hold their whole linear memory, until they first wait.
	concurrentObjectStarts = 4
	// objectStartTime is how long an instance counts as starting at most, so that a few busy ones cannot stall all others.
	objectStartTime = time.Second
	// objectStartWait is how long an object waits for its turn to start. Its callers would otherwise time out, without learning
	// whether their calls have run.
	objectStartWait = 10 * time.Second
	// urgentAlarmInstances is how many instances that alarms have woken may use all of a revision's memory. Further ones leave
	// the last eighth to calls, because an alarm is repeated and a refused call fails.
	urgentAlarmInstances = 64
)

// residentObject is the part of a resident that only the instance of a Durable Object has.
type residentObject struct {
	*mailbox.Object
	started  func() // idempotent; lets another instance start
	stopped  atomic.Bool
	stopping chan *mailbox.Reset
	declined atomic.Bool // the guest has done nothing since it declined to sleep, so it need not be asked again

	onLogLine func(abi.Line) // may be nil

	wokenByAlarm bool // it counts in revision.alarmInstances

	awaitedWork bool // its last wait included timers or I/O; belongs to the guest's goroutine
}

// RunObject runs one instance of a Durable Object, and returns when it has ended. ctx ends it at once. The result is
// mailbox.ErrAsleep, a *mailbox.Reset, a *GuestError or the cause of ctx. If the instance cannot start, it is ErrNotLoaded or
// ErrOverloaded. The instance holds no concurrency slot.
func (r *Runtime) RunObject(ctx context.Context, id perigee.RevisionID, o *mailbox.Object) error {
	s, err := r.startObject(ctx, id, o)
	if err != nil {
		o.Lease.Release()
		return err
	}
	defer s.object.started()
	if s.object.wokenByAlarm {
		defer s.rev.alarmInstances.Add(-1)
	}
	defer context.AfterFunc(ctx, func() { s.kill(context.Cause(ctx)) })()
	idle := time.NewTimer(hibernateAfter)
	defer idle.Stop()
	for {
		select {
		case <-s.ended:
			return s.result
		case <-idle.C:
			idle.Reset(s.offerHibernation())
		case cause := <-s.object.stopping:
			s.finishSteps()
			s.finishCalls()
			s.kill(cause)
			<-s.ended
			if errors.Is(s.result, mailbox.ErrAsleep) {
				return cause
			}
			return s.result
		}
	}
}

// startObject starts an instance for a Durable Object. After an error, the caller must release the object's lease, which
// lets an instance run outside a request and receives its usage.
func (r *Runtime) startObject(ctx context.Context, id perigee.RevisionID, o *mailbox.Object) (*resident, error) {
	r.mu.RLock()
	rev, ok := r.revisions[id]
	if ok {
		rev.refs.Add(1)
		r.inFlightRequests.Add(1)
	}
	r.mu.RUnlock()
	if !ok {
		return nil, fmt.Errorf("start an object of %s: %w", id, ErrNotLoaded)
	}
	defer r.inFlightRequests.Done()
	defer rev.unref()

	if !rev.takesEvents || rev.program == nil {
		return nil, &GuestError{Kind: GuestNoResponse, Detail: "Durable Objects need a JavaScript program that was built by this release"}
	}

	_, sockets := o.Mailbox.Channels()
	done, err := acquireObjectStart(ctx, rev.objectStarts, sockets > 0)
	if err != nil {
		return nil, err
	}

	wokenByAlarm := o.Mailbox.HasOnlyAlarms()

	// The callback says whether memory is too full for the instance. It is asked again after each attempt to make room.
	i, err := r.newObjectInstance(ctx, rev, func(b residentBudget) bool {
		if b.exceeded() {
			return true
		}
		yieldsToCalls := wokenByAlarm && rev.alarmInstances.Load() >= urgentAlarmInstances
		return yieldsToCalls && b.crowded()
	})
	if err != nil {
		done()
		return nil, err
	}

	// No HTTP request starts an object, so it has no binding key, and its host name is a placeholder.
	s := newResident(r, rev, i, "", "localhost", o.Lease)
	s.becomeObject(o, done)
	s.object.wokenByAlarm = wokenByAlarm
	if wokenByAlarm {
		rev.alarmInstances.Add(1)
	}
	r.residents.add(s)
	r.startResident(s) // takes its own reference to rev and its own count in inFlightRequests
	return s, nil
}

var errObjectStartWait = fmt.Errorf("%w: the call has not run, because too many objects of this function are waiting to start: try again later", ErrOverloaded)

// acquireObjectStart waits until another instance may start. done is idempotent. An object with sockets waits without a limit,
// because a failure would close them.
func acquireObjectStart(ctx context.Context, starts chan struct{}, hasSockets bool) (done func(), _ error) {
	if !hasSockets {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, objectStartWait, errObjectStartWait)
		defer cancel()
	}
	release, err := acquireSemaphore(ctx, starts)
	if err != nil {
		return nil, context.Cause(ctx)
	}
	release = sync.OnceFunc(release)
	timer := time.AfterFunc(objectStartTime, release)
	return func() { timer.Stop(); release() }, nil
}

// newObjectInstance never takes a shared instance, which might have connections that bypass the output gate.
func (r *Runtime) newObjectInstance(ctx context.Context, rev *revision, full func(residentBudget) bool) (*sandbox.Instance, error) {
	if rev.codeUnmapped.Load() {
		if err := r.wakeRevision(ctx, rev); err != nil {
			return nil, err
		}
		r.unmapIdleRevisions()
	}
	i, err := r.getInstance(ctx, rev, rev.spec.Isolation != "shared" && !rev.topLevelDraws.Secure)
	if err != nil {
		return nil, r.asOverload(rev, err)
	}
	return i, r.residentRejection(rev, r.admitResident(rev, i, full))
}

// becomeObject connects a resident that has not started to an object's mailbox, storage and output gate.
func (s *resident) becomeObject(o *mailbox.Object, started func()) {
	q := s.q
	s.object = &residentObject{
		Object:    o,
		started:   started,
		stopping:  make(chan *mailbox.Reset, 1),
		onLogLine: s.runtime.lineReceiver(s.rev, o.Within),
	}
	s.mailbox, q.mailbox = o.Mailbox, o.Mailbox
	transport, notify := o.Gate.Transport(s.rev.outboundTransport), q.outbound.Wake
	q.outbound = outbound.NewCall(q.exchange, transport)
	q.outbound.Wake, q.dial, q.sockets = notify, o.Gate.Dialer(s.ctx, s.rev.dial), nil
	guest := s.guest()
	guest.Object, guest.End, guest.Outbound, guest.Objects = o, s.kill, transport, s.rev.spec.Objects
	s.mailbox.Attach(guest)
	s.mailbox.NotifyAlarms()
	if o.Workflow != nil {
		q.exchange.Log.Prefix = "[" + o.Workflow.Label + "] "
	}
	requestID, _ := s.mailbox.Pending()
	q.exchange.Log.Tag(requestID, s.object.onLogLine) // for the constructor
}

// offerHibernation ends an instance that has been idle for long enough, and returns when to check again.
func (s *resident) offerHibernation() time.Duration {
	idle, tolerated := time.Since(time.Unix(0, s.lastEvent.Load())), mailbox.NoWork
	if idle < hibernateAfter {
		return hibernateAfter - idle
	}
	if _, sockets := s.mailbox.Channels(); sockets == 0 && idle >= abandonWorkAfter {
		tolerated = mailbox.PendingWork
	} else if sockets == 0 && idle >= abandonTimersAfter {
		tolerated = mailbox.Timers
	}
	s.mailbox.OfferSleep(tolerated)
	return hibernateAfter
}

// onWorkflowTimeSlice replaces checkCPU for a Workflow. If the code after a step computes for long, it commits the result of
// that step, whose transaction would otherwise time out.
func (s *resident) onWorkflowTimeSlice() {
	const longTurn = time.Second
	if s.object.Workflow.AtCheckpoint() && time.Since(time.Unix(0, s.runningSince.Load())) > longTurn {
		s.object.EndTurn()
	}
	if s.q.cpuLimit.limit > 0 {
		s.q.checkCPU()
	}
}

// finishSteps lets a Workflow begin no more steps, and waits for the running ones. It takes calls meanwhile, which they may need.
func (s *resident) finishSteps() {
	const pollInterval = 10 * time.Millisecond
	deadline := time.After(mailbox.StepGrace)
	for w := s.object.Workflow; w != nil && !w.StopSteps(); {
		select {
		case <-s.ended:
			return
		case <-deadline:
			return
		case <-time.After(pollInterval):
		}
	}
}

// finishCalls admits no more calls, and waits briefly for the running ones.
func (s *resident) finishCalls() {
	const pollInterval = 5 * time.Millisecond
	s.mailbox.Drain()
	deadline := time.After(objectStopTime)
	for {
		s.mailbox.OfferSleep(mailbox.Timers)
		select {
		case <-s.ended:
			return
		case <-deadline:
			return
		case <-time.After(pollInterval):
		}
	}
}

// dropIdleObject ends an object's instance unless it has timers or other work, and reports whether its memory is free. Its
// hibernatable sockets stay open.
func (s *resident) dropIdleObject() bool {
	if s.runningSince.Load() != 0 || s.object.declined.Load() {
		return false
	}
	select {
	case asleep := <-s.mailbox.OfferSleep(mailbox.NoWork):
		return asleep && s.awaitEnd()
	case <-time.After(answerTimeout):
		return false
	}
}

// objectMeasured lets another object start, and drops idle ones if this one has grown into their memory.
func (s *resident) objectMeasured() {
	s.object.started()
	if b := (residentBudget{s.runtime, s.rev}); b.crowded() && s.runtime.residents.trimming.CompareAndSwap(false, true) {
		s.runtime.inFlightRequests.Go(func() {
			defer s.runtime.residents.trimming.Store(false)
			for b.crowded() && b.makeRoom(s) {
			}
		})
	}
}

// objectResult returns why an object's guest has ended with err.
func (s *resident) objectResult(err error) error {
	cause := context.Cause(s.ctx)
	if errors.Is(cause, errResidentStopped) {
		return &mailbox.Reset{Code: websocket.CloseRestart, Reason: "the Durable Object was stopped"}
	}
	if cause != nil {
		return cause
	}
	if _, failed := errors.AsType[*GuestError](err); failed {
		return err
	}
	return &GuestError{Kind: GuestNoResponse, Detail: "the program stopped taking events"}
}

// ObjectsCrowded reports whether the objects and sockets of a revision use three quarters of their memory. Idle objects are
// dropped not far above that.
func (r *Runtime) ObjectsCrowded(id perigee.RevisionID) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	b := residentBudget{r, r.revisions[id]}
	return b.rev != nil && (r.residents.bytes.Load() > b.nodeLimit()/4*3 || b.rev.residentBytes.Load() > b.revisionLimit()/4*3)
}
