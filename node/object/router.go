package object

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// Two rules keep the calls to an object in order while its location changes:
//
//   - A session that has redirected a call redirects all later calls to that object, until it gets frameResume.
//   - A route changes its link only when none of its calls is in flight. It then sends them again in their original order.

// router carries this node's calls to the objects of one function, in whichever cells they are.
type router struct {
	service  *Service
	function string
	searches chan struct{} // has an element for each running search

	mu        sync.Mutex // guards the fields below, and all links, routes and calls; never held while a caller gets a frame
	links     map[uint16]*link
	routes    map[objectKey]*route
	locations locationCache
	newCells  map[cellSite]*cellRequest
	lastCall  uint64
	lastCell  uint16 // the cell that the latest lookup found
}

// objectKey identifies an object within its function.
type objectKey struct {
	namespace string
	id        objectdb.ID
}

// route holds the calls to one object that are not known to have started. It exists only while there are any.
type route struct {
	router   *router
	object   objectKey
	link     *link           // nil while the cell is undecided
	queue    []*outgoingCall // not sent, in order
	inFlight int             // calls that were sent, and neither answered nor redirected

	redirected bool // the link's session redirects this object's calls
	sleeping   bool // a timer will advance the route
	lookup     lookup
	search     *search // nil unless one is running
}

// outgoingCall is the caller's side of a channel. It implements mailbox.Peer.
type outgoingCall struct {
	router *router
	order  uint64
	head   *callHead
	caller mailbox.Peer

	// These are nil once the call is known to have started, or has ended.
	route  *route
	frames []mailbox.Frame // all that the caller has sent

	link    *link // nil unless the call is sent and open
	channel uint64
	refused bool // the term has ended before any instance saw the call
	socket  bool

	attempts  int       // how many terms have refused the call
	lostSince time.Time // when the call first had to wait for a lookup
}

func (s *Service) routerOf(function string) *router {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.routers[function] == nil {
		s.routers[function] = newRouter(s, function)
	}
	return s.routers[function]
}

func newRouter(s *Service, function string) *router {
	return &router{
		service:  s,
		function: function,
		searches: make(chan struct{}, maxSearches),
		links:    map[uint16]*link{},
		routes:   map[objectKey]*route{},
		newCells: map[cellSite]*cellRequest{},
	}
}

func (r *router) key(cell uint16) group.Key { return group.Key{Function: r.function, Cell: cell} }

func (r *router) ref(o objectKey) objectdb.Ref {
	return objectdb.Ref{Function: r.function, Namespace: o.namespace, ID: o.id}
}

func (r *router) linkLocked(cell uint16) *link {
	if r.links[cell] == nil {
		r.links[cell] = &link{router: r, key: r.key(cell), calls: map[uint64]*outgoingCall{}, waiting: map[*route]time.Time{}}
	}
	return r.links[cell]
}

func (r *router) open(head *callHead, first mailbox.Frame, caller mailbox.Peer) mailbox.Peer {
	r.mu.Lock()
	defer r.mu.Unlock()
	rt := r.routes[head.object()]
	if rt == nil {
		rt = &route{router: r, object: head.object()}
		r.routes[rt.object] = rt
	}
	r.lastCall++
	c := &outgoingCall{router: r, order: r.lastCall, head: head, caller: caller, route: rt, frames: []mailbox.Frame{first}}
	rt.queue = append(rt.queue, c)
	rt.advanceLocked()
	return c
}

// advanceLocked sends the queued calls if it can, and otherwise arranges to be called again.
func (rt *route) advanceLocked() {
	if rt.redirected {
		if rt.inFlight > 0 {
			return
		}
		rt.link.resumeLocked(rt.object)
		rt.redirected = false
		rt.leaveLinkLocked()
		rt.paceLookupLocked()
	}

	needsLink := rt.link == nil && len(rt.queue) > 0
	if needsLink && !rt.sleeping && rt.search == nil {
		rt.lookUpLocked()
	}

	switch {
	case len(rt.queue) > 0 && rt.link != nil:
		rt.link.sendLocked(rt)
	case len(rt.queue) == 0 && rt.inFlight == 0 && rt.router.routes[rt.object] == rt:
		rt.leaveLinkLocked()
		delete(rt.router.routes, rt.object)
	}
}

func (rt *route) leaveLinkLocked() {
	if rt.link != nil {
		delete(rt.link.waiting, rt)
		rt.link = nil
	}
}

func (rt *route) sleepLocked(d time.Duration) {
	rt.sleeping = true
	time.AfterFunc(d, func() {
		rt.router.mu.Lock()
		defer rt.router.mu.Unlock()
		rt.sleeping = false
		rt.advanceLocked()
	})
}

// failLocked ends the queued calls up to a position in the router's order.
func (rt *route) failLocked(upTo uint64, cause error) {
	var callers []mailbox.Peer
	for len(rt.queue) > 0 && rt.queue[0].order <= upTo {
		c := rt.queue[0]
		c.route, c.frames = nil, nil
		callers, rt.queue = append(callers, c.caller), rt.queue[1:]
	}
	if len(callers) == 0 {
		return
	}
	rt.recordFailure(cause)
	end := unavailableFrame(cause)
	go func() { // this goroutine may hold the mutex of a caller's mailbox
		for _, caller := range callers {
			caller.Deliver(end)
		}
	}()
}

// recordFailure lets `perigee status` explain calls that have reached no cell, unless only the primary can be the cause. It
// omits the name and the ID, because this node may be outside their jurisdiction.
func (rt *route) recordFailure(cause error) {
	s, function := rt.router.service, rt.router.function
	id := objectid.ID(rt.object.id)
	if id.Jurisdiction() != objectid.Anywhere || id.Cell() != 0 || group.HasCells(s.cfg.View(), function) {
		s.recordFailure(failureKey{function: function}, "/"+rt.object.namespace, failureStart, cause.Error())
	}
}

// Deliver takes a frame from the caller.
func (c *outgoingCall) Deliver(f mailbox.Frame) {
	c.router.mu.Lock()
	defer c.router.mu.Unlock()
	if c.isAbandonedLocked() {
		return
	}
	rt, l := c.route, c.link
	if rt != nil {
		c.frames = append(c.frames, f)
	}
	if l == nil {
		return
	}
	l.conn.out.push(frame{Frame: f, channel: c.channel})
	if f.Ends() && rt == nil {
		c.leaveLinkLocked()
	}
}

// isAbandonedLocked reports whether the caller has ended a call that is not known to have started. It runs all the same, so it
// is kept until the session has confirmed its start.
func (c *outgoingCall) isAbandonedLocked() bool {
	return len(c.frames) > 0 && c.frames[len(c.frames)-1].Ends()
}

func (c *outgoingCall) leaveLinkLocked() {
	delete(c.link.calls, c.channel)
	c.link.activeAt = time.Now()
	c.link = nil
}

// leaveRouteLocked makes sure that a call in flight is never sent again. The route must be advanced afterwards.
func (c *outgoingCall) leaveRouteLocked() {
	c.route.inFlight--
	c.route, c.frames = nil, nil
}

// requeueLocked takes back a call in flight that no instance has seen. The route must be advanced afterwards.
func (c *outgoingCall) requeueLocked() {
	c.leaveLinkLocked()
	rt := c.route
	at, _ := slices.BinarySearchFunc(rt.queue, c, compareCalls)
	rt.queue = slices.Insert(rt.queue, at, c)
	rt.inFlight--
}

func compareCalls(a, b *outgoingCall) int { return cmp.Compare(a.order, b.order) }
