package mailbox

import (
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// Work is what an instance would lose if it ended. Deployed programs contain these numbers.
type Work int

// Each level includes the ones before it.
const (
	NoWork      Work = iota
	Timers           // pending timers
	PendingWork      // running handlers, promises of waitUntil, and outbound calls
)

type sleepOffer struct {
	tolerated Work
	result    chan bool
}

// OfferSleep asks an object's instance to end, unless it has callers or more work than tolerated. Sockets that cannot
// hibernate count as callers, except after Drain or Yield. The result says whether the instance is ending with ErrAsleep.
func (m *Mailbox) OfferSleep(tolerated Work) <-chan bool {
	offer := &sleepOffer{tolerated, make(chan bool, 1)}
	m.mu.Lock()
	defer m.mu.Unlock()
	if o := m.object; o.offer != nil || m.guest.Object == nil || !m.maySleepLocked(tolerated) {
		offer.result <- false
	} else {
		o.offer = offer
		m.postLocked(event{kind: kindIdle})
	}
	return offer.result
}

// Yield holds further calls back, and asks the instance to end unless it would lose any work. The caller repeats it until the
// instance has ended, or calls CancelYield.
func (m *Mailbox) Yield() {
	m.mu.Lock()
	if o := m.object; !o.yielding {
		o.yielding, o.work = true, NoWork
	}
	m.mu.Unlock()
	m.OfferSleep(NoWork)
}

// CancelYield lets the instance take calls again. It returns false if the instance is already ending.
func (m *Mailbox) CancelYield() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.object.yielding = false
	m.notifyLocked()
	return !m.object.asleep
}

func (m *Mailbox) maySleepLocked(tolerated Work) bool {
	o := m.object
	leaving := o.draining || o.yielding
	if o.asleep || o.blockedUpTo != 0 || (!leaving && len(o.queue) > 0) || (!o.draining && len(m.queue) > 0) {
		return false
	}
	for _, s := range m.streams {
		switch ch := s.channel; {
		case ch == nil || !ch.incoming:
			if tolerated < PendingWork && (!o.draining || (ch != nil && !ch.socket)) {
				return false
			}
		case ch.started && !ch.ended && ch.hibernatable == nil && !(ch.socket && leaving):
			return false
		}
	}
	return true
}

// idleOp implements object.idle(work), the guest's answer to kindIdle. It does not return if the instance ends.
func (m *Mailbox) idleOp(c *hostcall.Call) (any, error) {
	work, o := Work(c.Int(0)), m.object
	m.mu.Lock()
	o.work, o.declined = work, work > NoWork
	if offer := o.offer; offer != nil {
		o.offer, o.asleep = nil, work <= offer.tolerated && m.maySleepLocked(offer.tolerated)
		offer.result <- o.asleep
	}
	asleep := o.asleep
	m.mu.Unlock()
	if asleep {
		m.guest.End(ErrAsleep)
		c.Charge(1)
	}
	return nil, nil
}

// ReportedWork returns the instance's answer to the last offer, or NoWork if it has had none.
func (m *Mailbox) ReportedWork() Work {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.object.work
}

// TakeDeclined reports whether the guest's last event since the previous call was an offer that found it with work. Only the
// guest's goroutine may call it.
func (m *Mailbox) TakeDeclined() bool {
	declined := m.object.declined && m.current.kind == kindIdle
	m.object.declined = false
	return declined
}

// hibernatable is what the host keeps for a socket of ctx.acceptWebSocket. The guest receives it as JSON.
type hibernatable struct {
	Tags        []string `json:"tags"`
	Attachment  string   `json:"attachment"`  // in the guest's encoding; "" = none
	RespondedAt int64    `json:"respondedAt"` // Unix milliseconds of the last automatic response; 0 = none

	reservedBytes int64
}

// resizeLocked reserves the memory for a socket's tags and attachment.
func (m *Mailbox) resizeLocked(h *hibernatable, attachment string) error {
	const socketOverhead = 1 << 10
	size := int64(socketOverhead + len(attachment))
	for _, tag := range h.Tags {
		size += int64(len(tag))
	}
	if !m.config.Messages.Reserve(size) {
		return ErrNoMemory
	}
	m.config.Messages.Release(h.reservedBytes)
	h.Attachment, h.reservedBytes = attachment, size
	return nil
}

// acceptSocketOp implements object.acceptSocket(handle, tags, attachment), which lets a socket hibernate. Its
// messages wait until stream.read, so that no automatic response overtakes what the object has sent before the handshake.
func (m *Mailbox) acceptSocketOp(c *hostcall.Call) (any, error) {
	handle, h, attachment := c.Int(0), &hibernatable{}, c.String(2)
	c.JSON(1, &h.Tags)
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[handle]
	if s == nil {
		return nil, nil
	}
	if ch := s.channel; ch == nil || !ch.incoming || !ch.socket || ch.hibernatable != nil {
		return nil, errors.New("only a WebSocket that the object serves can hibernate")
	}
	if err := m.resizeLocked(h, attachment); err != nil {
		return nil, err
	}
	s.channel.hibernatable = h
	return nil, nil
}

func (s *stream) hibernatable() *hibernatable {
	if s == nil || s.channel == nil {
		return nil
	}
	return s.channel.hibernatable
}

// attachOp implements object.attach(handle, attachment).
func (m *Mailbox) attachOp(c *hostcall.Call) (any, error) {
	handle, attachment := c.Int(0), c.String(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	if h := m.streams[handle].hibernatable(); h != nil {
		return nil, m.resizeLocked(h, attachment)
	}
	return nil, nil
}

// socketOp implements object.socket(handle). It describes a hibernatable socket, also during its close event, and
// otherwise returns null.
func (m *Mailbox) socketOp(c *hostcall.Call) (any, error) {
	handle := c.Int(0)
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[handle]
	if m.current.handle == handle {
		s = m.current.stream
	}
	if h := s.hibernatable(); h != nil {
		return *h, nil
	}
	return nil, nil
}

// socketsOp implements object.sockets(tag). It returns the handles of the hibernatable sockets, oldest first. The tag may
// be null.
func (m *Mailbox) socketsOp(c *hostcall.Call) (any, error) {
	const fuelPerSocket = 50
	all, tag, handles := !c.Has(0), "", []int{}
	if !all {
		tag = c.String(0)
	}
	m.mu.Lock()
	examined := len(m.streams)
	for handle, s := range m.streams {
		if h := s.hibernatable(); h != nil && (all || slices.Contains(h.Tags, tag)) {
			handles = append(handles, handle)
		}
	}
	m.mu.Unlock()
	c.Charge(fuelPerSocket * examined)
	slices.Sort(handles)
	return handles, nil
}

// setAutoResponseOp implements object.setAutoResponse(request, response). Without arguments, it removes the pair.
func (m *Mailbox) setAutoResponseOp(c *hostcall.Call) (any, error) {
	const maxBytes = 8 << 10
	var pair *[2]string
	if c.Has(0) {
		if pair = (&[2]string{c.String(0), c.String(1)}); max(len(pair[0]), len(pair[1])) > maxBytes {
			return nil, hostcall.Errorf(hostcall.CodeRange, "an automatic response or its request is too long")
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.object.autoResponse = pair
	return nil, nil
}

// autoResponseOp implements object.autoResponse(). It returns the request and the response, or null.
func (m *Mailbox) autoResponseOp(*hostcall.Call) (any, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.object.autoResponse, nil
}

// respondAutomaticallyLocked answers a message without the guest, and reports whether it did.
func (s *stream) respondAutomaticallyLocked(f Frame) bool {
	pair, ch := s.mailbox.object.autoResponse, s.channel
	if pair == nil || f.Kind != FrameMessage || !f.Text || string(f.Data) != pair[0] || ch.unread > maxUnread {
		return false
	}
	response := Frame{Kind: FrameMessage, Text: true, Data: []byte(pair[1])}
	ch.unread, ch.hibernatable.RespondedAt = ch.unread+response.cost(), time.Now().UnixMilli()
	s.acknowledgeLocked(f.cost())
	ch.peer.Deliver(response)
	return true
}
