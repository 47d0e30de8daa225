package object

import (
	"context"
	"encoding/hex"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement/clientregion"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
	"github.com/perigee-edge/perigee/storage/replica"
)

const (
	// startPatience is how long calls wait if their object cannot start, for example because a deploy has not arrived yet.
	startPatience = 3 * time.Second
	startRetry    = 50 * time.Millisecond
	// overloadRetry is how often an object that lacks memory or budget tries to start for the close events of its sockets.
	overloadRetry = 10 * time.Second
	// commitWait limits how long the output of an instance that has ended waits for its writes.
	commitWait = 5 * time.Second
)

// object is a Durable Object that is awake, or has calls or sockets. Its goroutine runs one instance after another.
type object struct {
	term      *term
	ref       objectdb.Ref
	mailbox   *mailbox.Mailbox
	meter     *locality.Meter
	posted    chan struct{}
	clients   clientregion.Clients
	memory    atomic.Int64 // bytes of its instance
	shortages atomic.Int64 // times that the node has lacked memory for its instances
	// outputWaits says whether the instance's latest output had to wait for a replica. That is exact enough to place the primary.
	outputWaits atomic.Bool

	offer atomic.Pointer[callHead] // a call with an offer that checkOwner has yet to consider
	pause atomic.Pointer[pause]    // nil unless a move keeps the object from running

	// life lasts across hibernation. When it is done, the instance finishes and the sockets close. It is nil until the first
	// instance starts. Only the object's goroutine writes it.
	life context.Context

	mu      sync.Mutex // guards the fields below
	name    string
	code    *code // the revision and class that run until life ends
	path    string
	endLife context.CancelFunc
	awake   bool
}

func newObject(t *term, ref objectdb.Ref) *object {
	o := &object{term: t, ref: ref, posted: make(chan struct{}, 1)}
	o.meter = t.service.locality.Meter(t.key, ref)
	o.mailbox = mailbox.NewForObject(t.service.budgetOf(t.key.Function), func() { signal(o.posted) })
	return o
}

// learnName gives later instances the name, if the first callers knew only the ID.
func (o *object) learnName(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.name == "" && name != "" {
		o.name, o.path = name, ""
	}
}

func (o *object) describe() Active {
	a := Active{
		Cell:      o.term.key.Cell,
		Namespace: o.ref.Namespace,
		ID:        o.ref.ID,
	}
	a.Calls, a.Sockets = o.mailbox.Channels()
	o.mu.Lock()
	defer o.mu.Unlock()
	a.Name = o.name
	a.Awake = o.awake
	if a.Awake {
		a.MemoryBytes = o.memory.Load()
	}
	return a
}

func (o *object) requestRestart() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.endLife != nil {
		o.endLife()
	}
}

var restarting = &mailbox.Reset{Code: websocket.CloseRestart, Reason: "the Durable Object was restarted"}

// closeSockets ends the life of an object that has no instance. Only its goroutine may call it.
func (o *object) closeSockets() {
	o.requestRestart()
	o.mailbox.Detach(restarting)
	o.life = nil
}

// run starts an instance whenever the mailbox has events, until the term retires the object.
func (o *object) run() {
	defer o.meter.Release()

	// No instance follows when run returns, so restart only cancels o.life.
	defer o.requestRestart()

	t := o.term
	var failingSince time.Time
	for {
		o.waitOutPause() // a move keeps the object from running
		var lifeEnded <-chan struct{}
		if o.life != nil && o.life.Err() != nil {
			o.closeSockets()
		} else if o.life != nil {
			lifeEnded = o.life.Done()
		}

		stopping := t.admitting.Err() != nil
		if stopping {
			o.mailbox.Detach(restarting)
			// FrameRefused tells the callers that no instance has seen their calls, so they may send them again.
			o.mailbox.Reject(mailbox.Frame{Kind: mailbox.FrameRefused})
		}
		if _, pending := o.mailbox.Pending(); !pending || stopping {
			if t.retire(o) { // fails while the object has calls, sockets or a pause
				return
			}
			select {
			case <-o.posted:
			case <-lifeEnded:
			case <-t.admitting.Done():
			}
			continue
		}

		if !o.checkOwner() { // it has ended the calls and sockets
			continue
		}
		cause := o.runInstance()
		// Detach closes the instance's calls and sockets. If cause is nil, hibernatable sockets stay open. Calls that the
		// instance has not taken keep waiting.
		tookEvent := o.mailbox.Detach(cause)
		failedToStart := !tookEvent && cause != nil

		// A start that was cut short by a move or by the end of the term is no failure. The next iteration handles both.
		if !failedToStart || o.pause.Load() != nil || !t.check() {
			failingSince = time.Time{}
			continue
		}

		// The waiting calls are kept for startPatience if a restart may help, and are then rejected.
		if failingSince.IsZero() {
			failingSince = time.Now()
		}
		if cause.Code == websocket.CloseRestart && time.Since(failingSince) < startPatience {
			backoff.Sleep(t.admitting, startRetry)
			continue
		}
		if cause.Code == websocket.CloseRestart {
			// resetFor records failures with other codes. A restart counts as one only now that it has not helped.
			o.recordFailure(failureStart, cause.Reason)
		}
		o.mailbox.Reject(mailbox.CloseFrame(cause.Code, cause.Reason))
		failingSince = time.Time{}
		o.awaitRetry()
	}
}

// awaitRetry delays the next start of an object that has only close events left from an overload. A call ends the wait.
func (o *object) awaitRetry() {
	retry := time.After(overloadRetry)
	for {
		if calls, sockets := o.mailbox.Channels(); calls > 0 || sockets == 0 || o.pause.Load() != nil {
			return
		}
		select {
		case <-o.posted:
		case <-retry:
			return
		case <-o.term.admitting.Done():
			return
		}
	}
}

// runInstance wakes the object, and returns when the instance has ended and its output has left. The result is nil if the
// object has gone to sleep.
func (o *object) runInstance() *mailbox.Reset {
	t, s := o.term, o.term.service

	// A new revision ends the life of every object in the namespace, including this one.
	c, err := t.switchToCurrentCode(o.ref.Namespace)
	if err != nil {
		return &mailbox.Reset{Code: websocket.CloseRestart, Reason: err.Error()}
	}

	if o.life != nil && o.life.Err() != nil {
		o.closeSockets()
	}
	o.mu.Lock()
	if o.life == nil {
		// The guest's calls inherit these values. The meter counts the calls for the object's placement, the term
		// recognizes them as coming from one of its own objects, and o.clients says whom the object serves.
		ctx := context.WithValue(o.meter.Context(c.ctx), termContextKey{}, t)
		o.life, o.endLife = context.WithCancel(clientregion.WithClients(ctx, &o.clients))

		// The cached path contains the class name, which may differ in this revision.
		o.code, o.path = c, ""
	}
	name := o.name
	o.mu.Unlock()
	if o.pause.Load() != nil { // it may have come too early to end this life
		return restarting
	}

	m := &c.revision.Manifest
	storage, err := s.cfg.Store.Open(t.group, o.ref, objectdb.Options{
		Name:     name,
		MaxSize:  int64(m.Objects[c.class].Size),
		Fuel:     int64(min(m.Limits.Fuel, 1<<62)),
		OnCommit: c.writes.addWrite,
	})
	if err != nil {
		return o.resetFor(err)
	}

	// Refusing a write would reset the object, so the pacer holds back calls instead if the class writes a lot. OnCommit
	// supplies the average that it goes by.
	o.mailbox.SetAdmission(mailbox.Admission{MaxWait: maxCallWait(m), Pacer: pacer{t, &c.writes, storage}})
	o.setAwake(true)
	defer o.setAwake(false)

	// ctx kills the instance at once if its storage fails or this node stops leading. The end of o.life lets it finish.
	ctx, cancel := context.WithCancelCause(storage.Context())
	defer cancel(nil)
	defer context.AfterFunc(t.leading, func() { cancel(context.Cause(t.leading)) })()

	// The gate holds the instance's output back until the writes before it are confirmed.
	gate := mailbox.NewGate(func(check mailbox.Check) mailbox.Ticket {
		ticket := ticketOf(storage, check)
		o.outputWaits.Store(ticket != nil)
		return ticket
	}, s.budgetOf(t.key.Function))
	defer o.outputWaits.Store(false)

	ops := storageOps(storage)
	workflow := o.newWorkflow(name)
	if workflow != nil {
		workflow.WatchWrites(ops)
	}
	o.watchBuffers(ops, workflow != nil)

	// A failure closes the object's sockets, so it waits out a brief shortage of memory.
	for began := time.Now(); ; {
		err = s.runner.RunObject(ctx, c.revision, &mailbox.Object{
			Mailbox:       o.mailbox,
			Gate:          gate,
			Class:         c.class,
			ID:            hex.EncodeToString(o.ref.ID[:]),
			Name:          name,
			Within:        jurisdictionOf(o.ref).Group(),
			Workflow:      workflow,
			Ops:           ops,
			EndTurn:       storage.Commit,
			Failed:        o.observeException,
			ShortOfMemory: o.noteShortage,
			Lease:         mailbox.Lease{Context: o.life, Record: func(u mailbox.Usage) error { o.memory.Store(u.MemoryBytes); return nil }},
		})
		if !errors.Is(err, runtime.ErrOverloaded) || time.Since(began) > startPatience || !backoff.Sleep(o.life, startRetry) {
			break
		}
	}

	lackedMemory := isShortage(err)
	if lackedMemory {
		o.noteShortage()
		err = mailbox.ErrShortage
	}

	// The result of a step is committed with the start of the next one. If the code between them has been ended, a rollback would
	// run the finished step again.
	crash, hasCrashed := errors.AsType[*runtime.GuestError](err)
	if (hasCrashed || lackedMemory) && workflow != nil && workflow.AtCheckpoint() {
		storage.Commit()
	}

	writes := storage.WriteTicket() // also those that no output has followed
	storage.Close()
	wait, stopWaiting := outputWait(o.life, err)
	defer stopWaiting()
	delivered := gate.Drain(wait)
	durable := writes.Wait(wait) == nil

	// A crash is a failed attempt of a step, which the status does not report.
	if hasCrashed && workflow != nil && workflow.HasRun() {
		o.leaveNote(name, noteCrash, crash.Error())
		return workflowReset(err)
	}
	if lackedMemory && workflow != nil && workflow.HasRun() {
		o.leaveNote(name, noteShortage, err.Error())
		o.recordFailure(failureOverload, err.Error())
		return workflowReset(err)
	}

	// Sleep is invisible to clients. If output or writes may have been lost, the clients must see a reset instead.
	if errors.Is(err, mailbox.ErrAsleep) && !(delivered && durable) {
		return restarting
	}
	return o.resetFor(err)
}

// outputWait limits the wait for the writes of an instance that has ended with err. Going to sleep must not fail a call whose
// commit is merely slow, so the time then counts from the end of the object's life.
func outputWait(life context.Context, err error) (context.Context, context.CancelFunc) {
	if !errors.Is(err, mailbox.ErrAsleep) {
		return context.WithTimeout(context.Background(), commitWait)
	}
	wait, cancel := context.WithCancel(context.Background())
	stop := context.AfterFunc(life, func() {
		backoff.Sleep(wait, commitWait)
		cancel()
	})
	return wait, func() { stop(); cancel() }
}

// ticketOf returns nil if an output may leave at once.
func ticketOf(storage *objectdb.Storage, check mailbox.Check) mailbox.Ticket {
	take := storage.WriteTicket
	switch check {
	case mailbox.CheckLease:
		take = storage.AcceptTicket
	case mailbox.CheckProof:
		take = storage.Ticket
	}
	if t := take(); !t.Ready() {
		return t
	}
	return nil
}

func (o *object) setAwake(awake bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.awake = awake
	if gauge := o.term.service.cfg.Metrics.awake; awake {
		gauge.Inc()
	} else {
		gauge.Dec()
	}
}

// resetFor returns what the callers learn when an instance has ended with err, and records a failure.
func (o *object) resetFor(err error) *mailbox.Reset {
	reset, ok := errors.AsType[*mailbox.Reset](err)
	cause := failureCrash
	switch {
	case errors.Is(err, mailbox.ErrAsleep):
		return nil
	case ok:
	case errors.Is(err, replica.ErrNotLeader), errors.Is(err, objectdb.ErrDeleted), errors.Is(err, objectdb.ErrReplaced):
		reset = &mailbox.Reset{Code: websocket.CloseRestart, Reason: "the Durable Object was reset: " + err.Error()}
	case errors.Is(err, objectdb.ErrMoving), errors.As(err, new(*objectdb.ElsewhereError)):
		reset = &mailbox.Reset{Code: websocket.CloseRestart, Reason: "the Durable Object is moving to another node"}
	case errors.Is(err, runtime.ErrOverloaded):
		o.term.service.locality.NoteOverload(o.ref.Function)
		reset = &mailbox.Reset{Code: websocket.CloseOverloaded, Reason: "the Durable Object cannot start: " + err.Error()}
	default:
		if !errors.As(err, new(*runtime.GuestError)) {
			cause = failureStorage
		}
		reset = &mailbox.Reset{Code: websocket.CloseInternalError, Reason: "the Durable Object was reset: " + err.Error()}
	}
	if reset.Code == websocket.CloseOverloaded {
		cause = failureOverload
	}
	if reset.Code != websocket.CloseRestart && !reset.Requested {
		o.recordFailure(cause, reset.Reason)
	}
	return reset
}
