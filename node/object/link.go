package object

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/group"
)

// maxAttempts limits how many terms may turn a call away.
const maxAttempts = 10

// link carries this node's calls to one cell. It has one connection at a time, and waits for its end before it makes another.
// A call is sent again only if the cell's leader has said that no instance has seen it. The router's mutex guards a link.
type link struct {
	router *router
	key    group.Key

	calls    map[uint64]*outgoingCall // the open channels of the connection
	waiting  map[*route]time.Time     // the routes that need a connection, and since when
	last     uint64                   // the latest channel
	conn     *connection              // nil if there is none
	dialing  bool
	dials    uint64    // counts the connections; only the goroutine that dials uses it
	activeAt time.Time // when a call last ended

	stallTimer *time.Timer // nil unless routes have had to wait since the link last worked
	stalled    bool        // they have waited for searchAfter, or in vain
	failedAt   time.Time   // when a dial last failed
}

func (l *link) isReadyLocked() bool { return l.conn != nil && !l.conn.isSuspect() }

// sendLocked sends the queued calls of a route, or sees to a connection for them.
func (l *link) sendLocked(rt *route) {
	if !l.isReadyLocked() {
		l.waitLocked(rt)
		return
	}
	delete(l.waiting, rt)
	rt.stopSearchLocked()
	for _, c := range rt.queue {
		l.last++
		c.link, c.channel, c.refused = l, l.last, false
		l.calls[c.channel] = c
		rt.inFlight++
		l.conn.out.push(frame{c.frames[0], c.channel, c.head.withOffer(rt.lookup.offer, rt.lookup.claimant)})
		for _, f := range c.frames[1:] {
			l.conn.out.push(frame{Frame: f, channel: c.channel})
		}
	}
	rt.queue = nil
	rt.advanceLocked()
}

func (l *link) waitLocked(rt *route) {
	if _, waits := l.waiting[rt]; !waits {
		l.waiting[rt] = time.Now()
		l.watchForStallLocked(rt)
	}
	l.startDialLocked()
}

// OpenLink connects in the background to the cell that a function called last, because a request has arrived. An open link is
// too costly for a quiet function, but a visitor's page usually comes before the first call to an object.
func (s *Service) OpenLink(function string) {
	r := s.routerOf(function)
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.linkLocked(r.lastCell)
	if primary := l.key.LatestPrimary(s.cfg.View()); primary != nil && primary.Node != s.cfg.Self.ID && !l.isDownLocked() {
		l.activeAt = time.Now()
		l.startDialLocked()
	}
}

func (l *link) startDialLocked() {
	if l.conn == nil && !l.dialing {
		l.dialing = true
		go l.dial()
	}
}

// flushLocked advances the waiting routes.
func (l *link) flushLocked() {
	if l.isReadyLocked() {
		l.clearStallLocked()
	}
	for _, rt := range slices.Collect(maps.Keys(l.waiting)) {
		rt.advanceLocked()
	}
}

// resumeLocked tells the session that no redirected call to an object is on its way any more.
func (l *link) resumeLocked(o objectKey) {
	if l.conn != nil {
		l.conn.out.push(resumeFrame(o))
	}
}

// dial connects to the cell's leader. If that fails, so do the calls that have waited all the time.
func (l *link) dial() {
	r := l.router
	r.mu.Lock()
	began, upTo := time.Now(), r.lastCall
	r.mu.Unlock()
	conn, err := l.connect()
	r.mu.Lock()
	l.conn, l.dialing, l.activeAt = conn, false, time.Now()
	if err != nil && l.key.IsDormant(r.service.cfg.View()) {
		l.rerouteLocked()
	} else if err != nil {
		l.stalled, l.failedAt = true, time.Now()
		for rt, since := range l.waiting {
			if !since.After(began) {
				rt.giveUpLinkLocked(upTo, l.explain(rt, err))
			}
		}
	}
	l.flushLocked()
	r.mu.Unlock()
	if err == nil {
		conn.start()
	}
}

// rerouteLocked starts a new lookup for the routes that have waited for a cell which has retired.
func (l *link) rerouteLocked() {
	l.clearStallLocked()
	for _, rt := range slices.Collect(maps.Keys(l.waiting)) {
		rt.stopSearchLocked()
		rt.leaveLinkLocked()
		rt.advanceLocked()
	}
}

// explain adds to the failure of a link why a route needs it.
func (l *link) explain(rt *route, err error) error {
	v := l.router.service.cfg.View()
	directory, ok := l.router.directoryCell(v, rt.object.id)
	if ok && directory == l.key.Cell && group.HasCells(v, l.key.Function) {
		return fmt.Errorf("its directory %s is unreachable, and no reachable cell has the object: %w", l.key, err)
	}
	return err
}

// unavailableFrame returns the frame that ends a call which no instance has seen.
func unavailableFrame(err error) mailbox.Frame {
	code := websocket.CloseRestart
	if p, ok := errors.AsType[*group.StatusError](err); ok && p.Status != http.StatusServiceUnavailable {
		code = websocket.CloseTooSlow // 1008 is the code for any violation of a policy
	}
	return mailbox.CloseFrame(code, fmt.Sprintf("the Durable Object is unavailable: %v", err))
}

// receive takes a frame from the session.
func (l *link) receive(conn *connection, f frame) {
	r := l.router
	r.mu.Lock()
	caller := l.receiveLocked(conn, f)
	r.mu.Unlock()
	if caller == nil {
		return
	}
	caller.Deliver(f.Frame)
	if f.Kind == mailbox.FrameUpgrade && r.service.socketsClosed.Load() {
		r.closeSockets()
	}
}

// receiveLocked returns the caller that should get the frame, or nil.
func (l *link) receiveLocked(conn *connection, f frame) mailbox.Peer {
	c := l.calls[f.channel]
	switch {
	case l.conn != conn:
	case f.Kind == frameGoodbye:
		for _, c := range l.calls {
			c.refused = c.refused || c.channel > f.channel
		}
	case c == nil:
	case isRedirect(f.Frame) && c.route != nil:
		c.requeueLocked()
		c.route.redirectLocked(f.Frame)
		c.route.advanceLocked()
	case f.Kind == mailbox.FrameRefused:
		c.refused = true
	default:
		return c.answeredLocked(f.Frame)
	}
	return nil
}

// answeredLocked notes a frame from the object, and returns the caller unless that has left.
func (c *outgoingCall) answeredLocked(f mailbox.Frame) mailbox.Peer {
	abandoned := c.isAbandonedLocked()
	c.socket = c.socket || f.Kind == mailbox.FrameUpgrade
	if c.route != nil {
		c.head.trip.end(c.router.service.cfg.View(), c.link.key, f)
	}
	if abandoned || f.Ends() {
		c.leaveLinkLocked()
	}
	if rt := c.route; rt != nil {
		c.leaveRouteLocked()
		rt.foundLocked()
		rt.advanceLocked()
	}
	if abandoned {
		return nil
	}
	return c.caller
}

// disconnect fails the calls that may have started on a connection, and keeps the others for the next.
func (l *link) disconnect(conn *connection) {
	l.router.mu.Lock()
	failed := l.disconnectLocked(conn)
	l.router.mu.Unlock()
	lost := mailbox.CloseFrame(websocket.CloseRestart, "the connection to the node of the Durable Object was lost; the call may or may not have run")
	for _, c := range failed {
		if c.socket { // no longer changes
			c.caller.Deliver(mailbox.ForClient(lost))
		} else {
			c.caller.Deliver(lost)
		}
	}
}

func (l *link) disconnectLocked(conn *connection) (failed []*outgoingCall) {
	if l.conn != conn {
		return nil
	}
	l.conn = nil
	var routes []*route
	for _, c := range slices.SortedFunc(maps.Values(l.calls), compareCalls) {
		if c.route != nil {
			routes = append(routes, c.route)
			c.attempts++
			if c.refused && c.attempts < maxAttempts {
				c.requeueLocked()
				continue
			}
			c.leaveRouteLocked()
		}
		c.leaveLinkLocked()
		failed = append(failed, c)
	}
	for _, rt := range routes {
		delete(l.waiting, rt) // it can search now
		rt.advanceLocked()
	}
	l.flushLocked()
	return failed
}

func (r *router) closeSockets() {
	restart := mailbox.ForClient(mailbox.CloseFrame(websocket.CloseRestart, ""))
	var closed []*outgoingCall
	r.mu.Lock()
	for _, l := range r.links {
		for _, c := range l.calls {
			if c.socket {
				closed = append(closed, c)
				l.conn.out.push(frame{Frame: restart, channel: c.channel})
				c.leaveLinkLocked()
			}
		}
	}
	r.mu.Unlock()
	for _, c := range closed {
		c.caller.Deliver(restart)
	}
}
