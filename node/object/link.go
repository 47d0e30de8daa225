package object

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/host/mailbox"
	"github.com/perigee-edge/perigee/internal/host/socket"
	"github.com/perigee-edge/perigee/internal/storage/group"
)

// maxAttempts limits how many primaries may turn a call away.
const maxAttempts = 10

// link carries this node's calls to the objects of one function. It has one connection at a time, and waits for its end
// before it makes another. A call is sent again only if the primary has said that no instance has seen it.
type link struct {
	service  *Service
	function string

	mu       sync.Mutex // guards the fields below and those of its calls; never held while a caller gets a frame
	calls    map[uint64]*outgoingCall
	waiting  []*outgoingCall // not sent, in order
	last     uint64
	conn     *connection // nil if there is none
	dialing  bool
	activeAt time.Time // when a call last ended
}

// outgoingCall is the caller's side of a channel. It implements mailbox.Peer.
type outgoingCall struct {
	link     *link
	number   uint64
	caller   mailbox.Peer
	frames   []frame // all that the caller has sent, until the call is known to have started
	attempts int
	sent     bool
	refused  bool
	socket   bool
}

func (l *link) open(head *callHead, first mailbox.Frame, caller mailbox.Peer) mailbox.Peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	c := &outgoingCall{link: l, number: l.last, caller: caller, frames: []frame{{first, l.last, head}}}
	l.calls[c.number], l.waiting = c, append(l.waiting, c)
	l.flushLocked()
	return c
}

// flushLocked sends the waiting calls, or sees to a connection for them.
func (l *link) flushLocked() {
	switch {
	case len(l.waiting) == 0 || l.dialing:
	case l.conn == nil:
		l.dialing = true
		go l.dial(l.last)
	case !l.conn.isSuspect():
		for _, c := range l.waiting {
			c.sent, c.refused = true, false
			c.attempts++
			for _, f := range c.frames {
				l.conn.out.push(l.conn.compatible(f))
			}
			if c.isAbandonedLocked() {
				l.forgetLocked(c)
			}
		}
		l.waiting = nil
	}
}

// isAbandonedLocked reports whether the caller has ended a call that had not been sent. It runs all the same.
func (c *outgoingCall) isAbandonedLocked() bool {
	return len(c.frames) > 0 && c.frames[len(c.frames)-1].Ends()
}

func (l *link) forgetLocked(c *outgoingCall) {
	delete(l.calls, c.number)
	c.frames, l.activeAt = nil, time.Now()
}

// Deliver takes a frame from the caller.
func (c *outgoingCall) Deliver(sent mailbox.Frame) {
	l, f := c.link, frame{Frame: sent, channel: c.number}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.calls[c.number] == nil || c.isAbandonedLocked() {
		return
	}
	if c.frames != nil {
		c.frames = append(c.frames, f)
	}
	if c.sent {
		if l.conn.out.push(f); f.Ends() {
			l.forgetLocked(c)
		}
	}
}

// dial connects to the primary. If that fails, so do the calls up to a number, which have waited all the time.
func (l *link) dial(upTo uint64) {
	conn, err := l.connect()
	var failed []*outgoingCall
	l.mu.Lock()
	for l.conn, l.dialing, l.activeAt = conn, false, time.Now(); err != nil && len(l.waiting) > 0 && l.waiting[0].number <= upTo; l.waiting = l.waiting[1:] {
		failed = append(failed, l.waiting[0])
		l.forgetLocked(l.waiting[0])
	}
	l.flushLocked()
	l.mu.Unlock()
	if err == nil {
		conn.start()
		return
	}
	code := socket.CloseRestart
	if p, ok := errors.AsType[*group.StatusError](err); ok && p.Status != http.StatusServiceUnavailable {
		code = socket.CloseTooSlow // 1008 is the code for any violation of a policy
	}
	for _, c := range failed {
		c.caller.Deliver(mailbox.CloseFrame(code, fmt.Sprintf("the Durable Object is unavailable: %v", err)))
	}
}

// receive takes a frame from the primary.
func (l *link) receive(conn *connection, f frame) {
	l.mu.Lock()
	c := l.calls[f.channel]
	switch {
	case l.conn != conn:
		c = nil
	case f.Kind == frameGoodbye:
		for _, c := range l.calls {
			c.refused = c.refused || c.number > f.channel
		}
		c = nil
	case c == nil:
	case f.Kind == mailbox.FrameRefused:
		c.refused, c = true, nil
	case f.Ends():
		l.forgetLocked(c)
	default:
		c.frames, c.socket = nil, c.socket || f.Kind == mailbox.FrameUpgrade
	}
	l.mu.Unlock()
	if c == nil {
		return
	}
	if c.caller.Deliver(f.Frame); f.Kind == mailbox.FrameUpgrade && l.service.socketsClosed.Load() {
		l.closeSockets()
	}
}

// disconnect fails the calls that may have started on a connection, and keeps the others for the next.
func (l *link) disconnect(conn *connection) {
	l.mu.Lock()
	if l.conn != conn {
		l.mu.Unlock()
		return
	}
	var failed []*outgoingCall
	l.conn, l.waiting = nil, nil
	for _, c := range slices.SortedFunc(maps.Values(l.calls), func(a, b *outgoingCall) int { return cmp.Compare(a.number, b.number) }) {
		if !c.sent || c.refused && c.frames != nil && c.attempts < maxAttempts {
			c.sent, l.waiting = false, append(l.waiting, c)
		} else {
			failed = append(failed, c)
			l.forgetLocked(c)
		}
	}
	l.flushLocked()
	l.mu.Unlock()
	lost := mailbox.CloseFrame(socket.CloseRestart, "the connection to the node of the Durable Object was lost; the call may or may not have run")
	for _, c := range failed {
		if c.socket { // no longer changes
			c.caller.Deliver(mailbox.ForClient(lost))
		} else {
			c.caller.Deliver(lost)
		}
	}
}

func (l *link) closeSockets() {
	restart := mailbox.ForClient(mailbox.CloseFrame(socket.CloseRestart, ""))
	var closed []*outgoingCall
	l.mu.Lock()
	for _, c := range l.calls {
		if c.socket {
			closed = append(closed, c)
			l.conn.out.push(frame{Frame: restart, channel: c.number})
			l.forgetLocked(c)
		}
	}
	l.mu.Unlock()
	for _, c := range closed {
		c.caller.Deliver(restart)
	}
}
