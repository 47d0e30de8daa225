package mailbox

import (
	"errors"
	"slices"

	"github.com/perigee-edge/perigee/internal/sys/truncate"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// The mailbox of a Durable Object outlives its instances. It keeps the calls that none has taken, and the sockets that can
// hibernate.

// Object describes one instance of a Durable Object to the runtime.
type Object struct {
	Mailbox *Mailbox
	Lease   Lease // when its Context is done, the instance finishes its calls and ends
	Gate    *Gate

	Class, ID, Name string
	Within          string    // the group of regions of its jurisdiction, or ""
	Workflow        *Workflow // nil unless the class belongs to a Workflow

	Ops     hostcall.Ops // the operations of its storage
	EndTurn func()       // called when the guest has no synchronous code or microtasks left
	// Failed is called when a handler has thrown an exception.
	Failed func(requestID, exception string)
	// ShortOfMemory is called when the node has denied the instance memory. It must not block.
	ShortOfMemory func()
}

// Reset is the cause with which an instance ends, and with which its calls and sockets are closed.
type Reset struct {
	Code      int // a close code
	Reason    string
	Requested bool // the program has called ctx.abort
}

func (r *Reset) Error() string { return r.Reason }

// ErrAsleep ends an instance that has accepted OfferSleep.
var ErrAsleep = errors.New("the object was idle")

// ErrShortage ends an instance for which the node has no memory.
var ErrShortage = &Reset{Code: websocket.CloseOverloaded, Reason: "the node is short of memory"}

// Abort ends the instance from one of its host operations, and does not return.
func (m *Mailbox) Abort(c *hostcall.Call, cause *Reset) {
	m.guest.End(cause)
	c.Charge(1)
}

// objectState is the part of a Mailbox that only objects have. The mailbox's mutex guards it.
type objectState struct {
	queue        []event // calls that no instance has taken
	admission    *callAdmission
	autoResponse *[2]string

	// These describe the present instance.
	tookEvent   bool
	draining    bool    // it takes no more calls
	yielding    bool    // it takes no calls for now; see Yield
	asleep      bool    // it takes no more events
	blockedUpTo int     // the input gate holds calls and the events of handles up to this one; 0 = it is open
	held        []event // by the input gate
	offer       *sleepOffer
	work        Work // see ReportedWork
	declined    bool // see TakeDeclined
}

// NewForObject returns the empty mailbox of an object. onPost is called when it has work for an instance, and must not block.
func NewForObject(messages websocket.Budget, onPost func()) *Mailbox {
	m := New(Config{Budget: messages, Messages: messages, Resident: true, OnPost: onPost})
	m.object = &objectState{admission: &callAdmission{}}
	return m
}

// Accept queues a call, and returns the object's end of its channel. If the object is overloaded, it closes the channel.
func (m *Mailbox) Accept(first Frame, requestID string, caller Peer) Peer {
	s := &stream{
		mailbox:   m,
		requestID: requestID,
		channel:   &channel{peer: caller, opening: first.Kind, incoming: true, parking: true},
	}
	s.channel.handshake = isHandshake(first)
	if traced, ok := caller.(TracedPeer); ok {
		s.trace = traced.Trace()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	refusal := m.reserveCallLocked(first)
	if refusal != "" {
		s.channel.ended = true
		caller.Deliver(overloadFrame(refusal))
		return s
	}
	m.addLocked(s)
	m.enqueueLocked(&m.object.queue, event{
		kind:      kindCall + kind(first.Kind-FrameCall),
		handle:    s.handle,
		data:      first.payload(),
		requestID: requestID,
		stream:    s,
		cost:      first.cost(),
	})
	m.scheduleExpiryLocked()
	return s
}

// Drain keeps further calls for the next instance.
func (m *Mailbox) Drain() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.object.draining = true
}

// Detach must be called when an instance has ended and its gate is drained. It closes the channels and sockets with the cause,
// or keeps the hibernatable sockets if that is nil. Calls that the instance has not taken stay. Detach reports whether
// the instance took any event from a caller.
//
// If the cause is overload, the next instance gets the close events of the hibernatable sockets. As on Workers, it does not
// after a restart or a crash.
func (m *Mailbox) Detach(cause *Reset) (tookEvent bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	end := CloseFrame(websocket.CloseRestart, "the Durable Object was evicted")
	if cause != nil {
		end = CloseFrame(cause.Code, cause.Reason)
	}
	overloaded := end.Code == websocket.CloseOverloaded
	for _, s := range m.streams {
		switch ch := s.channel; {
		case ch == nil:
			s.conn.Close(websocket.CloseGoingAway, "")
			m.removeLocked(s)
		case !ch.incoming:
			s.endChannelLocked(CloseFrame(websocket.CloseAbnormal, ""))
		case ch.started && (ch.hibernatable == nil || (cause != nil && !overloaded)):
			s.endChannelLocked(end)
		}
	}
	o := m.object
	m.queue = slices.DeleteFunc(append(o.held, m.queue...), func(e event) bool {
		if m.streams[e.handle] == nil {
			m.config.Messages.Release(int64(e.cost))
		}
		return m.streams[e.handle] == nil
	})
	if o.offer != nil {
		o.offer.result <- false
	}
	tookEvent, m.lastSent = o.tookEvent, nil
	o.admission.releasePermits(nil)
	o.admission.releaseGranted()
	o.admission.Pacer = nil // it refers to the instance's storage
	*o = objectState{queue: o.queue, admission: o.admission, autoResponse: o.autoResponse}
	m.guest, m.current, m.config.Outbound, m.config.Objects = Guest{}, event{}, nil, nil
	m.trace = nil
	if overloaded {
		m.disconnectHibernatableLocked(ForClient(end))
	}
	return tookEvent
}

// Reject ends the calls that no instance has taken with a frame of the kind FrameClose or FrameRefused.
func (m *Mailbox) Reject(f Frame) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.object.queue) > 0 {
		m.endOldestCallLocked(f)
	}
}

// Pending returns the request ID of the first event that waits for an instance, or false if there is none.
func (m *Mailbox) Pending() (requestID string, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, queue := range [][]event{m.object.queue, m.queue} {
		if len(queue) > 0 {
			return queue[0].requestID, true
		}
	}
	return "", false
}

// LastRequestID returns the request ID of the last event that an instance took. Call it between its end and Detach.
func (m *Mailbox) LastRequestID() string { return m.current.requestID }

// Empty reports whether the mailbox has no channels.
func (m *Mailbox) Empty() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.channels == 0
}

// Channels returns the number of an object's open calls and accepted sockets.
func (m *Mailbox) Channels() (calls, sockets int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.streams {
		if ch := s.channel; ch != nil && ch.incoming && ch.socket {
			sockets++
		} else if ch != nil && ch.incoming {
			calls++
		}
	}
	return calls, sockets
}

// TakeCalls returns the number of calls and alarms that instances have taken since the previous call.
func (m *Mailbox) TakeCalls() int64 { return m.calls.Swap(0) }

// objectOps are the operations that only the instance of an object may use.
var objectOps = map[string]func(*Mailbox, *hostcall.Call) (any, error){
	"object.block":           (*Mailbox).blockOp,
	"object.abort":           (*Mailbox).abortOp,
	"object.failed":          (*Mailbox).failedOp,
	"object.idle":            (*Mailbox).idleOp,
	"object.sockets":         (*Mailbox).socketsOp,
	"object.socket":          (*Mailbox).socketOp,
	"object.acceptSocket":    (*Mailbox).acceptSocketOp,
	"object.attach":          (*Mailbox).attachOp,
	"object.autoResponse":    (*Mailbox).autoResponseOp,
	"object.setAutoResponse": (*Mailbox).setAutoResponseOp,
}

// identityOp implements object.identity(). It returns the class, the ID and the name, or null in any other instance.
func (m *Mailbox) identityOp(*hostcall.Call) (any, error) {
	if o := m.guest.Object; o != nil {
		return []string{o.Class, o.ID, o.Name}, nil
	}
	return nil, nil
}

// blockOp implements object.block(handle), which closes the input gate for calls and for the events of all handles up to the given
// one. -1 stands for those that exist, and 0 opens the gate. It returns the limit.
func (m *Mailbox) blockOp(c *hostcall.Call) (any, error) {
	upTo, o := c.Int(0), m.object
	if upTo < 0 {
		upTo = int(lastHandle.Add(1))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	all := append(o.held, m.queue...)
	o.blockedUpTo, o.held, m.queue = upTo, nil, nil
	for _, e := range all {
		if upTo != 0 && e.handle <= upTo {
			o.held = append(o.held, e)
		} else {
			m.queue = append(m.queue, e)
		}
	}
	m.guest.Notify() // the guest may be waiting already
	return upTo, nil
}

const maxErrorBytes = 4 << 10

// abortOp implements object.abort(reason, requested). It ends the instance, and does not return.
func (m *Mailbox) abortOp(c *hostcall.Call) (any, error) {
	m.guest.End(&Reset{Code: websocket.CloseInternalError, Reason: truncate.UTF8(c.String(0), maxErrorBytes), Requested: c.Bool(1)})
	c.Charge(1)
	return nil, nil
}

// failedOp implements object.failed(), which the guest calls after it has logged the exception of a handler.
func (m *Mailbox) failedOp(*hostcall.Call) (any, error) {
	m.guest.Object.Failed(m.currentRequestID(), m.guest.Exception())
	return nil, nil
}
