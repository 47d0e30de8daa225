package worker

import (
	"cmp"
	"context"
	"errors"
	"math"
	goruntime "runtime"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// The least numbers of concurrent loads. A node with more cores runs one of each kind per core, as far as the runtime's
// memory allows. Each load holds a module in memory, so maxConcurrentLoads bounds them.
const (
	minForegroundLoads = 4
	minBackgroundLoads = 2
	maxConcurrentLoads = 16
)

// loadQueue limits the number of concurrent loads, and starts the waiting ones in order of priority.
type loadQueue struct {
	mu        sync.Mutex // guards the fields below
	free      int
	holdsIdle bool          // loads without a priority must wait
	waiting   []*queuedLoad // highest priority first, and in order of arrival among equals
}

type queuedLoad struct {
	function string
	priority float64
	start    chan struct{} // closed when the load may start
}

func newLoadQueue(minLoads int) *loadQueue {
	return &loadQueue{free: min(max(minLoads, goruntime.GOMAXPROCS(0)), maxConcurrentLoads)}
}

// acquire waits until a load may start. Unless it returns an error, the caller must call release.
func (q *loadQueue) acquire(ctx context.Context, function string, priority float64) error {
	load := &queuedLoad{function, priority, make(chan struct{})}
	q.mu.Lock()
	at, _ := slices.BinarySearchFunc(q.waiting, priority, func(l *queuedLoad, p float64) int { return cmp.Or(cmp.Compare(p, l.priority), -1) })
	q.waiting = slices.Insert(q.waiting, at, load)
	q.startNextLocked()
	q.mu.Unlock()
	select {
	case <-load.start:
		return nil
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if at := slices.Index(q.waiting, load); at >= 0 {
		q.waiting = slices.Delete(q.waiting, at, at+1)
		return context.Cause(ctx)
	}
	return nil
}

// moveToFront puts a function's waiting loads ahead of all that have not been moved.
func (q *loadQueue) moveToFront(function string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, load := range q.waiting {
		if load.function == function {
			load.priority = math.Inf(1)
		}
	}
	slices.SortStableFunc(q.waiting, func(a, b *queuedLoad) int { return cmp.Compare(b.priority, a.priority) })
	q.startNextLocked()
}

func (q *loadQueue) holdIdle(hold bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.holdsIdle = hold
	q.startNextLocked()
}

func (q *loadQueue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.free++
	q.startNextLocked()
}

func (q *loadQueue) startNextLocked() {
	for q.free > 0 && len(q.waiting) > 0 {
		if q.holdsIdle && q.waiting[0].priority == 0 {
			return
		}
		close(q.waiting[0].start)
		q.free, q.waiting = q.free-1, q.waiting[1:]
	}
}

// requestRates estimates how busy each function is, to order loads. The zero value is ready to use.
type requestRates struct {
	mu         sync.Mutex // guards the fields below
	byFunction map[string]float64
	computedAt time.Time
}

const (
	requestRatesMaxAge = 10 * time.Second
	recentUsagePeriod  = 24 * time.Hour // a function without requests in this period counts as idle
)

// requestRate returns a function's requests per second: those that nodes report now, plus its average on this node. The
// average comes from the usage counters, so it is known after a restart, before any peer has been heard from.
func (r *Replicator) requestRate(function string, now time.Time) float64 {
	rates := &r.requestRates
	rates.mu.Lock()
	defer rates.mu.Unlock()
	if rates.byFunction != nil && now.Sub(rates.computedAt) < requestRatesMaxAge {
		return rates.byFunction[function]
	}
	rates.byFunction, rates.computedAt = map[string]float64{}, now
	for _, node := range r.cfg.Gossip.View().Observed.Nodes {
		for name, t := range node.Traffic {
			rates.byFunction[name] += float64(t.Asked) / 100
		}
	}
	if r.cfg.Usage != nil {
		for _, row := range r.cfg.Usage.Rows() {
			if now.Sub(row.Last) < recentUsagePeriod {
				rates.byFunction[row.Function] += float64(row.Requests) / max(now.Sub(row.First), time.Minute).Seconds()
			}
		}
	}
	return rates.byFunction[function]
}

// A deploy that times out or is interrupted leaves its load running, so that a second attempt finds the code compiled.
// A node compiles one module at a time, however, so such a load is canceled when it may be holding up another.

// errLoadAbandoned is the cause with which an abandoned load is canceled.
var errLoadAbandoned = errors.New("canceled in favor of another function, because the deploy was no longer waiting")

// abandonedLoadPatience is how long a load may take before it cancels abandoned ones.
const abandonedLoadPatience = 2 * time.Second

// runningLoad is a load that is in progress or queued.
type runningLoad struct {
	rev        *perigee.Revision
	foreground bool
	cancel     context.CancelCauseFunc
}

// trackLoad registers a load until done is called, and returns its context.
func (r *Replicator) trackLoad(rev *perigee.Revision, foreground bool) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(r.lifetimeCtx)
	load := &runningLoad{rev, foreground, cancel}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runningLoads[load] = time.Now()
	return ctx, func() {
		cancel(nil)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.runningLoads, load)
	}
}

// trackWaiter records that a caller waits for a revision to load, until done is called.
func (r *Replicator) trackWaiter(id perigee.RevisionID) (done func()) {
	return countUntilReleased(&r.mu, r.loadWaiters, id)
}

// cancelAbandonedLoads cancels the loads of unrecorded revisions that nobody waits for, if another load is slow. It
// spares those whose code one of the other loads needs. It also cancels those that a later revision has made pointless, because
// a startup that hangs would occupy a core until its time limit.
func (r *Replicator) cancelAbandonedLoads(view *perigee.View, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	var abandoned []*runningLoad
	neededCode, slow := map[perigee.Digest]bool{}, false
	for load, started := range r.runningLoads {
		fn := view.Desired.Functions[load.rev.Manifest.Name]
		isLive := fn != nil && fn.Live.ID == load.rev.ID
		if load.foreground && r.loadWaiters[load.rev.ID] == 0 && !isLive {
			abandoned = append(abandoned, load)
			continue
		}
		neededCode[codeOf(load.rev)] = true
		slow = slow || now.Sub(started) >= abandonedLoadPatience
	}

	for _, load := range abandoned {
		if (slow && !neededCode[codeOf(load.rev)]) || r.isSupersededLocked(view, load.rev) {
			load.cancel(errLoadAbandoned)
		}
	}
}

// isSupersededLocked reports whether a later revision with the same compiled code is live and loaded.
func (r *Replicator) isSupersededLocked(view *perigee.View, rev *perigee.Revision) bool {
	fn := view.Desired.Functions[rev.Manifest.Name]
	return fn != nil && fn.Live.Created.After(rev.Created) && codeOf(fn.Live) == codeOf(rev) && r.replicaState(fn.Live.ID) == perigee.Warm
}

// codeOf identifies what a node compiles for a revision: its language engine, or else the module in its bundle.
func codeOf(rev *perigee.Revision) perigee.Digest { return cmp.Or(rev.Manifest.Engine, rev.Bundle) }
