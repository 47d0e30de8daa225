package object

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// admissionRetry is how often a session tries again to admit calls during a handover, which may be abandoned.
const admissionRetry = 10 * time.Millisecond

// session is the leader's end of a link. It belongs to one term, and implements receiver.
type session struct {
	term *term
	out  *pipe
	in   *inbound // nil if the link is in this process
	id   string   // names it in the request for its bulk stream; "" if the link is in this process

	caller string // see paramCaller
	dial   uint64

	receiveMu sync.Mutex      // guards the fields below, and is held while a frame is passed on
	last      uint64          // the highest channel that was admitted
	held      map[uint64]bool // channels that are not admitted, although later ones may be; see frameHeld
	parked    []frame         // frames of the channels that could not be admitted yet
	ended     bool

	mu        sync.Mutex // guards the fields below
	calls     map[uint64]*servedCall
	redirects map[objectKey]mailbox.Frame // the answer to each call to these objects, until frameResume
}

func (s *session) receive(f frame) {
	s.receiveMu.Lock()
	defer s.receiveMu.Unlock()
	s.receiveLocked(f)
}

func (s *session) receiveLocked(f frame) {
	switch {
	case s.ended:
	case f.Kind == frameResume:
		s.resume(f)
	case f.Kind == frameHeld:
		s.markHeld(f)
	case len(s.parked) > 0 && (f.channel > s.last || s.held[f.channel]):
		if !s.overtakeParked(f) {
			s.parked = append(s.parked, f)
		}
	case !f.Opens():
		s.mu.Lock()
		c := s.calls[f.channel]
		s.mu.Unlock()
		if c != nil {
			c.receive(f.Frame)
		}
	case !s.admit(f):
		s.parked = []frame{f}
		time.AfterFunc(admissionRetry, s.retryParked)
	}
}

func (s *session) markHeld(f frame) {
	if s.held == nil {
		s.held = map[uint64]bool{}
	}
	s.held[f.channel] = true
}

// overtakeParked admits a nested call ahead of other callers' calls, and reports whether it did. Those wait for a handover,
// which may be waiting for this call's caller.
func (s *session) overtakeParked(f frame) bool {
	isNested := func(f frame) bool { return f.Opens() && s.term.isNested(f.head) }
	if !isNested(f) || slices.ContainsFunc(s.parked, isNested) || !s.admit(f) {
		return false
	}
	for _, parked := range s.parked {
		s.markHeld(parked)
	}
	return true
}

func (s *session) retryParked() {
	s.receiveMu.Lock()
	defer s.receiveMu.Unlock()
	parked := s.parked
	s.parked = nil
	for _, f := range parked {
		s.receiveLocked(f)
	}
}

// admit passes a call to its object, and reports whether the term takes calls. The caller holds receiveMu.
func (s *session) admit(f frame) bool {
	channel, head := f.channel, f.head
	c := &servedCall{
		session:   s,
		head:      head,
		opening:   f.Kind,
		reply:     func(reply mailbox.Frame) { s.reply(channel, head, reply) },
		abandoned: func() { s.forget(channel) },
	}
	s.mu.Lock()
	s.calls[f.channel] = c
	s.mu.Unlock()
	if !s.term.admit(c, f.Frame) {
		s.forget(f.channel)
		return false
	}
	s.last = max(s.last, f.channel)
	delete(s.held, f.channel)
	return true
}

func (s *session) reply(channel uint64, head *callHead, f mailbox.Frame) {
	if isRedirect(f) {
		s.mu.Lock()
		s.redirects[head.object()] = f
		s.mu.Unlock()
	}
	s.out.push(frame{Frame: f, channel: channel})
	if f.Ends() {
		s.forget(channel)
	}
}

// redirectFor returns the redirect that an earlier call to an object got. A nil session has none.
func (s *session) redirectFor(o objectKey) (f mailbox.Frame, ok bool) {
	if s == nil {
		return f, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok = s.redirects[o]
	return f, ok
}

func (s *session) resume(f frame) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o, ok := decodeObjectKey(f.Data); ok {
		delete(s.redirects, o)
	}
}

func (s *session) forget(channel uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.calls, channel)
}

// sayGoodbye ends the session of a term whose objects have closed or refused all calls.
func (s *session) sayGoodbye() {
	s.receiveMu.Lock()
	defer s.receiveMu.Unlock()
	s.ended = true
	for channel := range s.held {
		s.out.push(frame{Frame: mailbox.Frame{Kind: mailbox.FrameRefused}, channel: channel})
	}
	s.out.push(frame{Frame: mailbox.Frame{Kind: frameGoodbye}, channel: s.last})
	s.out.Close()
}

// end tells the objects that their callers are gone.
func (s *session) end() {
	s.receiveMu.Lock()
	defer s.receiveMu.Unlock()
	s.ended = true
	s.out.Close()
	s.term.removeSession(s)
	s.mu.Lock()
	calls := slices.Collect(maps.Values(s.calls))
	s.mu.Unlock()
	for _, c := range calls {
		c.receive(mailbox.CloseFrame(websocket.CloseAbnormal, ""))
	}
}

// watch ends a session with another node when its request ends, or that node has become silent.
func (s *session) watch(ctx context.Context) {
	for backoff.Sleep(ctx, time.Second) && s.in.silence() < lostAfter {
	}
	s.end()
}

// servedCall is the leader's record of a channel. It implements mailbox.Peer for the object's mailbox.
type servedCall struct {
	session   *session // nil for an alarm
	head      *callHead
	opening   mailbox.FrameKind
	reply     func(mailbox.Frame) // has the constraints of Deliver
	abandoned func()              // called when the caller has ended the channel

	woken, taken chan struct{} // nil unless the call is an alarm; see mailbox.AlarmPeer

	// term.admit sets these.
	object  *object
	port    mailbox.Peer
	started time.Time
	round   uint32 // see locality.Meter.Begin

	trace *tracing.Parent // see startSpan

	messages, heldMessages atomic.Int64
	running, callerLeft    atomic.Bool // see confirmAbandoned

	mu      sync.Mutex // guards the fields below
	release func()     // ends the hold of a call or the tracking of a socket; nil after the end
	socket  bool
}

// Deliver takes a frame from the object.
func (c *servedCall) Deliver(f mailbox.Frame) {
	switch {
	case f.Kind == mailbox.FrameMessage:
		c.messages.Add(1)
		if c.object.outputWaits.Load() {
			c.heldMessages.Add(1)
		}
	case f.Kind == mailbox.FrameUpgrade:
		c.upgrade()
	case f.Ends():
		c.finish(f)
	}
	c.reply(f)
}

// receive takes a frame from the caller.
func (c *servedCall) receive(f mailbox.Frame) {
	if f.Kind == mailbox.FrameMessage {
		c.messages.Add(1)
		c.mu.Lock()
		isSocket := c.socket
		c.mu.Unlock()
		if isSocket {
			c.observe(eventMessage, time.Now(), f)
		}
	}
	c.port.Deliver(f)
	if f.Ends() {
		c.finish(mailbox.CloseFrame(websocket.CloseNormal, ""))
		c.abandoned()
		c.callerLeft.Store(true)
		c.confirmAbandoned()
	}
}

// Started implements mailbox.StartObserver.
func (c *servedCall) Started() {
	if c.session != nil {
		c.object.meter.CountCall(c.head.origin, c.head.hint)
	}
	c.running.Store(true)
	c.confirmAbandoned()
}

// confirmAbandoned answers a call that has started although its caller has left. Until then, the caller's node keeps the call,
// because it may be redirected. That node ignores a second answer.
func (c *servedCall) confirmAbandoned() {
	if c.running.Load() && c.callerLeft.Load() {
		c.reply(mailbox.CloseFrame(websocket.CloseNormal, ""))
	}
}

// upgrade turns the call into a socket, for which a handover does not wait.
func (c *servedCall) upgrade() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.release == nil {
		return
	}
	c.release()
	c.observe(eventFetch, c.started, mailbox.Frame{Kind: mailbox.FrameUpgrade})
	cfg := &c.object.term.service.cfg
	c.object.meter.End(c.round)
	messages := func() (all, held int64) { return c.messages.Load(), c.heldMessages.Load() }
	untrack := cfg.Groups.TrackSocket(c.object.term.group.Name(), c.head.origin, messages)
	unmeter := c.object.meter.TrackSocket(c.head.origin, messages)
	cfg.Metrics.sockets.Inc()
	c.socket, c.release = true, func() {
		untrack()
		unmeter()
		cfg.Metrics.sockets.Dec()
	}
}

func (c *servedCall) finish(last mailbox.Frame) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.release == nil {
		return
	}
	if !c.socket {
		c.object.meter.End(c.round)
	}
	c.object.clients.Leave(c.head.client)
	c.release()
	c.release = nil
	if c.socket {
		c.observe(eventClose, time.Now(), mailbox.Frame{})
	} else if last.Kind != mailbox.FrameRefused {
		c.observe(eventCall+eventKind(c.opening-mailbox.FrameCall), c.started, last)
	}
}
