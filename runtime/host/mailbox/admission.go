package mailbox

import (
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// A caller that times out does not learn whether its call has run. An object therefore refuses the calls that it cannot take
// in time, while no instance has seen them.

const (
	// maxQueuedCalls limits the calls that wait for one object. One caller alone cannot exceed it.
	maxQueuedCalls = maxOpenCalls

	// Once a call has waited in vain, the load is more than a burst. New calls are then refused immediately while the oldest has
	// waited for overloadWait, until none has been refused for overloadMemory.
	overloadWait   = 500 * time.Millisecond
	overloadMemory = 2 * time.Second
)

// Admission decides when an object may take its calls.
type Admission struct {
	MaxWait time.Duration // a call that no instance has taken by then is refused; 0 = no limit
	Pacer   Pacer         // may be nil
}

// Pacer limits the calls that several objects work on at the same time. Only Acquire may block or call the mailbox.
type Pacer interface {
	// Paced reports whether the next call needs a permit.
	Paced() bool
	// Acquire waits for a permit. An error refuses the oldest call. release is called when the guest has handled the call and
	// the frames that came with it, and must not block.
	Acquire() (release func(), err error)
	// Taken is called for each call that the guest takes.
	Taken()
}

// callAdmission is the state of an object's Admission. It outlives the instances, and the mailbox's mutex guards it.
type callAdmission struct {
	Admission
	expiry    *time.Timer // nil unless it is pending
	refusedAt time.Time   // when a call was last refused because of its wait

	acquiring bool
	granted   func() // releases the permit for the next call; nil if there is none
	permits   []permit
}

// permit belongs to a call that the guest is handling.
type permit struct {
	call    *stream
	release func()
}

// SetAdmission replaces the Admission of an object, also for the calls that are waiting.
func (m *Mailbox) SetAdmission(to Admission) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.object.admission.Admission = to
	m.scheduleExpiryLocked()
}

func overloadFrame(reason string) Frame {
	return CloseFrame(websocket.CloseOverloaded, "the Durable Object is overloaded, and the call has not run: "+reason)
}

// reserveCallLocked reserves the memory for a new call, or returns the reason to refuse it.
func (m *Mailbox) reserveCallLocked(first Frame) (refusal string) {
	a, queue := m.object.admission, m.object.queue
	switch {
	case len(queue) >= maxQueuedCalls:
		return fmt.Sprintf("%d calls are waiting for it", maxQueuedCalls)
	case len(queue) > 0 && time.Since(a.refusedAt) < overloadMemory && time.Since(queue[0].postedAt) > overloadWait:
		a.refusedAt = time.Now()
		return "calls arrive faster than it handles them"
	case !m.config.Messages.Reserve(int64(first.cost())):
		return noMemoryReason
	}
	return ""
}

func (m *Mailbox) scheduleExpiryLocked() {
	a, queue := m.object.admission, m.object.queue
	if a.expiry == nil && a.MaxWait > 0 && len(queue) > 0 {
		a.expiry = time.AfterFunc(a.MaxWait-time.Since(queue[0].postedAt), m.expireCalls)
	}
}

// expireCalls refuses the calls that have waited for MaxWait.
func (m *Mailbox) expireCalls() {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, a := m.object, m.object.admission
	for a.MaxWait > 0 && len(o.queue) > 0 && time.Since(o.queue[0].postedAt) >= a.MaxWait {
		m.endOldestCallLocked(overloadFrame(fmt.Sprintf("it has waited %v for earlier events", a.MaxWait.Round(time.Second))))
		a.refusedAt = time.Now()
	}
	a.expiry = nil
	m.scheduleExpiryLocked()
}

// endOldestCallLocked ends the first of the calls that no instance has taken.
func (m *Mailbox) endOldestCallLocked(f Frame) {
	o := m.object
	e := o.queue[0]
	o.queue[0], o.queue = event{}, o.queue[1:]
	m.config.Messages.Release(int64(e.cost))
	e.stream.endChannelLocked(f)
	if len(o.queue) == 0 {
		o.admission.releaseGranted()
	}
}

// admitsCallLocked reports whether the guest may take a call. If only a permit is missing, it begins to acquire one.
func (m *Mailbox) admitsCallLocked() bool {
	o := m.object
	if o == nil || len(o.queue) == 0 || o.draining || o.yielding || o.asleep || o.blockedUpTo != 0 {
		return false
	}
	a := o.admission
	if !a.acquiring && a.granted == nil && a.Pacer != nil && a.Pacer.Paced() {
		a.acquiring = true
		go m.acquirePermit(a.Pacer)
	}
	return !a.acquiring
}

func (m *Mailbox) acquirePermit(p Pacer) {
	release, err := p.Acquire()
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.object.admission
	a.acquiring, a.granted = false, release
	if len(m.object.queue) == 0 {
		a.releaseGranted()
	} else if err != nil {
		m.endOldestCallLocked(overloadFrame(err.Error()))
	}
	m.notifyLocked()
}

func (a *callAdmission) releaseGranted() {
	if a.granted != nil {
		a.granted()
		a.granted = nil
	}
}

// begin records that the guest has taken a call.
func (a *callAdmission) begin(call *stream) {
	if a.Pacer != nil {
		a.Pacer.Taken()
	}
	if a.granted != nil {
		a.permits, a.granted = append(a.permits, permit{call, a.granted}), nil
	}
}

// releasePermits releases the permits of the calls that have no frames among the events. A call that waits for anything else,
// such as another object, must not keep further calls from running.
func (a *callAdmission) releasePermits(events []event) {
	a.permits = slices.DeleteFunc(a.permits, func(p permit) bool {
		handled := !slices.ContainsFunc(events, func(e event) bool { return e.stream == p.call })
		if handled {
			p.release()
		}
		return handled
	})
}
