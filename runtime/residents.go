package runtime

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// residents holds a Runtime's resident instances. The zero value is ready to use.
type residents struct {
	bytes    atomic.Int64 // memory of all instances and their sockets
	holders  atomic.Int64 // revisions that have any of it
	trimming atomic.Bool  // a goroutine is dropping idle instances

	mu        sync.Mutex // guards the fields below
	droppable list.List  // instances that outlast their requests, least recently used first
	all       map[*resident]struct{}
	ended     int         // instances since returnMemory
	quiet     *time.Timer // calls returnMemory; nil unless a burst has ended instances
	byKey     map[string]*resident

	cachesDropped *time.Timer // fires cachesAfterBurst after the latest returnMemory; nil before the first
}

// residentBudget accounts for the memory of a revision's resident instances and sockets. They can stay for days, so
// together they get half of the node's budget, and those of one revision three quarters of that.
type residentBudget struct {
	runtime *Runtime
	rev     *revision
}

// SocketBudget returns the budget for the WebSockets of a revision, or nil if it is not loaded.
func (r *Runtime) SocketBudget(id perigee.RevisionID) websocket.Budget {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if rev := r.revisions[id]; rev != nil {
		return residentBudget{r, rev}
	}
	return nil
}

func (b residentBudget) count(bytes int64) {
	b.runtime.residents.bytes.Add(bytes)
	switch after := b.rev.residentBytes.Add(bytes); {
	case bytes == 0:
	case after == bytes:
		b.runtime.residents.holders.Add(1)
	case after == 0:
		b.runtime.residents.holders.Add(-1)
	}
}

// nodeLimit returns the total up to which the revision gets more. One that is below an equal share may exceed the half, so
// that neither it is refused nor the connections of the others are closed.
func (b residentBudget) nodeLimit() int64 {
	half := int64(b.runtime.config.MemoryBudget) / 2
	if b.rev.residentBytes.Load()*b.runtime.residents.holders.Load() < half/8*7 {
		return half / 2 * 3
	}
	return half
}

func (b residentBudget) revisionLimit() int64 { return int64(b.runtime.config.MemoryBudget) / 8 * 3 }

func (b residentBudget) exceeded() bool {
	return b.runtime.residents.bytes.Load() > b.nodeLimit() || b.rev.residentBytes.Load() > b.revisionLimit()
}

// crowded reports whether the last eighth of a limit is in use. Idle objects leave it free for sockets and their messages.
func (b residentBudget) crowded() bool {
	return b.runtime.residents.bytes.Load() > b.nodeLimit()/8*7 || b.ownShareCrowded()
}

func (b residentBudget) ownShareCrowded() bool {
	return b.rev.residentBytes.Load() > b.revisionLimit()/8*7
}

// makeRoom drops an idle instance other than keep, and reports whether it has freed memory. It spares other revisions if this
// one has nearly used up its own share.
func (b residentBudget) makeRoom(keep *resident) bool {
	ownShare := b.ownShareCrowded()
	return b.runtime.dropIdleResident(func(s *resident) bool { return s != keep && (s.rev == b.rev || !ownShare) })
}

// Reserve implements websocket.Budget.
func (b residentBudget) Reserve(bytes int64) bool {
	b.count(bytes)
	if b.exceeded() || !b.rev.module.Reserve(bytes) {
		b.count(-bytes)
		return false
	}
	return true
}

// Free implements websocket.Gauge.
func (b residentBudget) Free() int64 {
	return min(b.nodeLimit()-b.runtime.residents.bytes.Load(), b.revisionLimit()-b.rev.residentBytes.Load())
}

// Release implements websocket.Budget.
func (b residentBudget) Release(bytes int64) {
	if bytes > 0 {
		b.count(-bytes)
		b.rev.module.Release(bytes)
	}
}

// post passes a request to the instance that its binding names, which it starts if necessary.
func (r *Runtime) post(ctx context.Context, rev *revision, b *mailbox.Binding, w http.ResponseWriter, req *http.Request) (_ *resident, _ *mailbox.Request, started bool, _ error) {
	if b.Key != "" {
		rev.residentStartMu.Lock()
		defer rev.residentStartMu.Unlock()
		if s := r.residents.leased(b.Key, rev); s != nil {
			if posted, err := s.post(req); !errors.Is(err, mailbox.ErrStopped) {
				return s, posted, false, r.asOverload(rev, err)
			}
		}
	}
	s, err := r.acquireResident(ctx, rev, b, w, req)
	if err != nil {
		return nil, nil, false, err
	}
	posted, err := s.post(req)
	if err != nil {
		s.countMemory(0)
		s.kill(nil)
		s.q.finishAndRelease()
		s.lease.Release()
		return nil, nil, false, r.asOverload(rev, err)
	}
	r.replaceResident(s)
	return s, posted, true, nil
}

// StartInstance starts the instance that a binding names without waiting for a request, unless it is running.
func (r *Runtime) StartInstance(ctx context.Context, id perigee.RevisionID, b *mailbox.Binding) error {
	rev, err := r.acquireRevision(id)
	if err != nil {
		return err
	}
	defer r.releaseRevision(rev)

	rev.residentStartMu.Lock()
	defer rev.residentStartMu.Unlock()
	if r.residents.leased(b.Key, rev) != nil {
		return nil
	}
	s, err := r.acquireResident(ctx, rev, b, discardWriter{}, &http.Request{Host: "localhost"})
	if err == nil {
		r.replaceResident(s)
	}
	return err
}

// acquireResident prepares an instance for a binding, without running it.
func (r *Runtime) acquireResident(ctx context.Context, rev *revision, b *mailbox.Binding, w http.ResponseWriter, req *http.Request) (*resident, error) {
	acquire := r.acquireHandshakeInstance
	if b.Key != "" {
		acquire = r.acquireSingleInstance
		timeline.From(ctx).Enter(timeline.Start)
	}
	i, err := acquire(ctx, rev, w, req)
	if err != nil {
		return nil, err
	}

	lease, err := b.Lease()
	if err != nil {
		i.End(true)
		return nil, err
	}
	return newResident(r, rev, i, b.Key, req.Host, lease), nil
}

// replaceResident runs an instance in place of the one that has its key, if any.
func (r *Runtime) replaceResident(s *resident) {
	if replaced := r.residents.add(s); replaced != nil {
		replaced.stop(websocket.CloseRestart, restartReason)
	}
	r.startResident(s)
}

// startResident runs an instance that has been registered.
func (r *Runtime) startResident(s *resident) {
	s.start()
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.revisions[s.rev.id] != s.rev { // it was unloaded before the instance was registered
		s.stop(websocket.CloseRestart, restartReason)
	}
}

func (s *resident) post(req *http.Request) (*mailbox.Request, error) {
	for {
		posted, err := s.mailbox.Post(req, origin.RequestTarget(req.URL), req.Header.Get(abi.RequestID))
		if !errors.Is(err, mailbox.ErrNoMemory) || !(residentBudget{s.runtime, s.rev}).makeRoom(s) {
			return posted, err
		}
	}
}

func (r *Runtime) asOverload(rev *revision, err error) error {
	if err == nil {
		return nil
	}
	return r.recordRejection(rev, &Overload{Limit: LimitNodeMemory, Detail: err.Error()})
}

// stopResidents stops the instances of a revision that is no longer loaded.
func (r *Runtime) stopResidents(rev *revision) {
	for _, s := range r.residents.list() {
		if s.rev == rev {
			s.stop(websocket.CloseRestart, restartReason)
		}
	}
}

// closeTimeout limits how long resident instances delay Runtime.Close.
const closeTimeout = 2 * time.Second

// endResidents stops all instances, and ends them if they take too long.
func (r *Runtime) endResidents() {
	for _, s := range r.residents.list() {
		s.stop(websocket.CloseRestart, restartReason)
		time.AfterFunc(closeTimeout, func() { s.kill(errResidentStopped) })
	}
}

// checkSingle rejects a revision whose guest would have to take events, but cannot.
func (rev *revision) checkSingle() error {
	if !rev.single || rev.takesEvents {
		return nil
	}
	return &ErrRefused{Rule: "isolation", Detail: fmt.Sprintf(
		`isolation = %q needs a JavaScript program, an ASGI application or a Go HTTP handler that was built by this release: rebuild %s, or set isolation = "request"`,
		rev.spec.Isolation, rev.function)}
}

// add registers an instance, and returns the one that had its key, or nil.
func (t *residents) add(s *resident) (replaced *resident) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.all == nil {
		t.all, t.byKey = map[*resident]struct{}{}, map[string]*resident{}
	}
	if s.key != "" || s.object != nil {
		s.recency = t.droppable.PushBack(s)
	}
	t.all[s] = struct{}{}
	if s.key != "" {
		replaced, t.byKey[s.key] = t.byKey[s.key], s
	}
	return replaced
}

func (t *residents) remove(s *resident) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.all, s)
	if t.byKey[s.key] == s {
		delete(t.byKey, s.key)
	}
	if s.recency != nil {
		t.droppable.Remove(s.recency)
	}
	t.ended++
	if t.ended >= burstInstances && t.quiet == nil {
		t.quiet = time.AfterFunc(quietAfterBurst, t.returnMemory)
	} else if t.quiet != nil {
		t.quiet.Reset(quietAfterBurst)
	}
}

// Each instance leaves half a megabyte of garbage. After a burst of connections, the process would keep as much of that as
// its sockets need themselves.
const (
	burstInstances  = 200
	quietAfterBurst = 2 * time.Second
	// cachesAfterBurst is when the node has dropped the rest of what objects leave behind, such as their SQLite connections.
	// An idle process would take many minutes to collect and return that.
	cachesAfterBurst = 90 * time.Second
)

func (t *residents) returnMemory() {
	t.mu.Lock()
	t.ended, t.quiet = 0, nil
	if t.cachesDropped == nil {
		t.cachesDropped = time.AfterFunc(cachesAfterBurst, debug.FreeOSMemory)
	} else {
		t.cachesDropped.Reset(cachesAfterBurst)
	}
	t.mu.Unlock()
	debug.FreeOSMemory()
}

// touch marks an instance as used.
func (t *residents) touch(s *resident) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.recency != nil {
		t.droppable.MoveToBack(s.recency)
	}
}

// rotate moves the first droppable instance to the end, and returns it with the number of them.
func (t *residents) rotate() (_ *resident, total int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := t.droppable.Front()
	if first == nil {
		return nil, 0
	}
	t.droppable.MoveToBack(first)
	return first.Value.(*resident), t.droppable.Len()
}

// leased returns the instance with a key if it runs the revision and may go on, and otherwise nil.
func (t *residents) leased(key string, rev *revision) *resident {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.byKey[key]; s != nil && s.rev == rev && s.lease.Context.Err() == nil {
		return s
	}
	return nil
}

func (t *residents) list() []*resident {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.all))
}
