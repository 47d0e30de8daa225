package object

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
)

const (
	// An idle group has no heartbeats, so a primary with objects asks a majority every confirmInterval. Otherwise it would keep
	// its sockets open while it is cut off.
	confirmInterval = time.Second
	confirmTimeout  = 3 * time.Second
)

// term is the time during which this node leads a cell without interruption. Its objects end with it.
type term struct {
	service *Service
	key     group.Key
	group   *replica.Group
	number  uint64 // see replica.Group.ServingTerm

	admitting context.Context // done once the term takes no more calls, and its objects should finish
	drain     context.CancelFunc
	leading   context.Context // done once they must end at once
	abort     context.CancelCauseFunc
	running   sync.WaitGroup // the objects
	finished  chan struct{}  // closed when the objects and the sessions have ended
	claims    sync.Map       // the running *claim by objectdb.Ref

	mu        sync.Mutex // guards the fields below; acquired before the mutex of a mailbox
	objects   map[objectdb.Ref]*object
	sessions  map[*session]struct{}
	codes     map[string]*code   // by namespace
	stopWatch context.CancelFunc // nil while there are no objects
}

// code is the revision that runs a namespace's objects.
type code struct {
	revision *perigee.Revision
	class    string
	ctx      context.Context // done when another revision takes over
	replace  context.CancelFunc
	writes   writeAverage
}

var errTermEnded = fmt.Errorf("the primary of the Durable Object has changed: %w", replica.ErrNotLeader)

// ledTerm is termOf for a caller that does not have the replica.
func (s *Service) ledTerm(key group.Key) (*term, error) {
	g := s.cfg.Groups.CellReplica(s.cfg.View(), key)
	if g == nil {
		return nil, replica.ErrNotLeader
	}
	return s.termOf(key, g)
}

// termOf returns the present term of a cell. It fails with replica.ErrNotLeader, also until the previous term has
// finished.
func (s *Service) termOf(key group.Key, g *replica.Group) (*term, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.terms[key]; t != nil {
		if !t.check() {
			return nil, replica.ErrNotLeader
		}
		return t, nil
	}
	number, err := g.ServingTerm()
	if err != nil {
		return nil, err
	}
	t := &term{
		service:  s,
		key:      key,
		group:    g,
		number:   number,
		finished: make(chan struct{}),
		objects:  map[objectdb.Ref]*object{},
		sessions: map[*session]struct{}{},
		codes:    map[string]*code{},
	}
	t.leading, t.abort = context.WithCancelCause(context.Background())
	t.admitting, t.drain = context.WithCancel(t.leading)
	if s.closed || !t.check() {
		return nil, replica.ErrNotLeader
	}
	s.terms[key] = t
	context.AfterFunc(t.admitting, t.finish)
	return t, nil
}

// endStaleTerms notices the end of the terms that nothing watches. It implements group.Kind.Expire.
func (s *Service) endStaleTerms(time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.terms {
		t.check()
	}
}

// check ends the term if this node no longer leads in it, and reports whether it takes calls.
func (t *term) check() bool {
	cfg := &t.service.cfg
	if err := t.group.CheckTerm(t.number); errors.Is(err, replica.ErrDiskFull) {
		t.abort(err)
	} else if err != nil || cfg.Groups.CellReplica(cfg.View(), t.key) != t.group || !cfg.Groups.LeadsCell(t.key) {
		t.abort(errTermEnded)
	}
	return t.admitting.Err() == nil
}

// finish waits for the objects, and then lets the callers look for the next primary.
func (t *term) finish() {
	t.mu.Lock() // no object or session is added after this
	sessions := slices.Collect(maps.Keys(t.sessions))
	t.mu.Unlock()
	t.running.Wait()
	t.abort(errTermEnded)
	t.service.mu.Lock()
	delete(t.service.terms, t.key)
	t.service.mu.Unlock()
	for _, s := range sessions {
		s.sayGoodbye()
	}
	close(t.finished)
}

func (t *term) addSession(s *session) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.admitting.Err() != nil {
		return false
	}
	t.sessions[s] = struct{}{}
	return true
}

// endSessionsBefore ends the sessions that a caller has given up. A call that is delayed in one of them would otherwise run after
// the calls of the next session.
func (t *term) endSessionsBefore(next *session) {
	t.mu.Lock()
	sessions := slices.Collect(maps.Keys(t.sessions))
	t.mu.Unlock()
	for _, s := range sessions {
		if s.caller == next.caller && s.dial < next.dial {
			s.end()
		}
	}
}

func (t *term) removeSession(s *session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.sessions, s)
}

// admit posts a call to its object. It returns false if the term has ended, or a handover has begun. A handover waits briefly
// for the calls that were admitted.
func (t *term) admit(c *servedCall, first mailbox.Frame) bool {
	if !t.check() {
		return false
	}

	hold := t.group.HoldCall
	if t.isNested(c.head) { // a running call may be waiting for this one, so a handover admits it for longer
		hold = t.group.HoldNestedCall
	}
	release, err := hold()
	if err != nil {
		return false
	}

	ref := objectdb.Ref{Function: t.key.Function, Namespace: c.head.namespace, ID: c.head.id}
	claimable := t.isClaimable(ref, c.head) // reads the store, so it comes before the lock

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.admitting.Err() != nil {
		release()
		return false
	}

	// An object redirects its calls under t.mu too, so a call cannot slip in behind a redirected one.
	if redirect, ok := c.session.redirectFor(c.head.object()); ok {
		release()
		c.reply(redirect)
		return true
	}

	// A new object goes to the cell that is claiming it, unless it is already in use here; see claim.go.
	if claimable && t.objects[ref] == nil {
		release()

		c.reply(successorFrame(*c.head.claimant))
		return true
	}

	o := t.objectLocked(ref)
	if c.head.offer != nil { // checkOwner claims the object for this cell if it is new
		o.offer.CompareAndSwap(nil, c.head)
	}
	o.learnName(c.head.name)
	o.clients.Enter(c.head.client)                                      // the object's own calls are subject to the regions of all its clients
	t.service.cfg.Groups.CountObjectCall(t.group.Name(), c.head.origin) // the primary is placed by its traffic

	// The meter tracks long calls, which a move of the object would interrupt. round is the argument for its End.
	c.object, c.started, c.round, c.release = o, time.Now(), o.meter.Begin(), release
	c.startSpan()
	c.port = o.mailbox.Accept(first, c.head.requestID, c)
	return true
}

// termContextKey marks the context of an object with its *term.
type termContextKey struct{}

// isNested reports whether a call comes from one of this term's objects. head may be nil.
func (t *term) isNested(head *callHead) bool { return head != nil && head.callerTerm == t }

// objectLocked returns an object, and starts its goroutine if it has none.
func (t *term) objectLocked(ref objectdb.Ref) *object {
	o := t.objects[ref]
	if o == nil {
		o = newObject(t, ref)
		t.objects[ref] = o
		t.running.Go(o.run)
	}
	if t.stopWatch == nil {
		var ctx context.Context
		ctx, t.stopWatch = context.WithCancel(t.leading)
		go t.watch(ctx)
	}
	return o
}

// find returns nil unless an object is active.
func (t *term) find(ref objectdb.Ref) *object {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.objects[ref]
}

// retire forgets an object that has no instance, and reports whether it did. It keeps one with calls, sockets or a pause.
func (t *term) retire(o *object) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !o.mailbox.Empty() || o.pause.Load() != nil {
		return false
	}
	delete(t.objects, o.ref)
	if len(t.objects) == 0 {
		t.stopWatch()
		t.stopWatch = nil
	}
	return true
}

// switchToCurrentCode returns the code that should run a namespace's objects now, and stops the instances of any other.
func (t *term) switchToCurrentCode(namespace string) (*code, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rev, class, err := t.service.runner.ObjectRevision(t.key.Function, namespace)
	if c := t.codes[namespace]; c != nil {
		if err == nil && c.revision.ID == rev.ID {
			return c, nil
		}
		c.replace()
		delete(t.codes, namespace)
	}
	if err != nil {
		return nil, err
	}
	c := &code{revision: rev, class: class}
	c.ctx, c.replace = context.WithCancel(t.admitting)
	t.codes[namespace] = c
	return c, nil
}

// watch follows the leadership and the revisions while the term has objects.
func (t *term) watch(ctx context.Context) {
	viewChanged, tick := t.service.cfg.Watch(ctx), time.NewTicker(confirmInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		leaderChanged := t.group.LeaderChanged()
		t.check()
		t.mu.Lock()
		namespaces := slices.Collect(maps.Keys(t.codes))
		t.mu.Unlock()
		for _, namespace := range namespaces {
			_, _ = t.switchToCurrentCode(namespace) // the next call reports a failure
		}
		select {
		case <-ctx.Done():
		case <-leaderChanged:
		case _, open := <-viewChanged:
			if !open {
				viewChanged = nil
			}
		case <-tick.C:
			t.confirm(ctx)
		}
	}
}

func (t *term) confirm(watching context.Context) {
	ctx, cancel := context.WithTimeout(watching, confirmTimeout)
	defer cancel()
	if err := t.group.Barrier(ctx); err != nil && watching.Err() == nil {
		if !errors.Is(err, replica.ErrNotLeader) {
			t.service.cfg.Logger.Warn("stopping Durable Objects, because the primary reaches no majority", "function", t.key.String(), "err", err)
		}
		t.abort(errTermEnded)
	}
}
