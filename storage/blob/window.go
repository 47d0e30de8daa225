package blob

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee/storage/store"
)

const (
	maxWindowChunks = 16 << 20 / store.BlobChunkBytes // Raft has no more in flight to a member
	// nodeWindowBytes is the memory that all uploads of a node may hold beyond their smallest windows.
	nodeWindowBytes = 64 << 20
	// longTrip is the time of a part below which the smallest window is enough.
	longTrip = 10 * time.Millisecond
	// windowMemory is how long a function's unused window is kept. The route may change afterwards.
	windowMemory = 10 * time.Second
)

// window is the number of parts that may be in flight. It grows until parts take longer than the fastest one did, which means
// that they queue for the link or a disk. A larger window would only make the function's other writes wait behind them.
type window struct {
	size, least, most float64
	fastest           time.Duration
	growth            float64 // for each fast part
}

func newWindow(least int) window {
	return window{size: float64(least), least: float64(least), most: maxWindowChunks, growth: 1}
}

func (w *window) hasRoom(inFlight int) bool { return inFlight < int(w.size) }

// isBusy reports whether enough of the window is in use to tell whether a larger one would help.
func (w *window) isBusy(inFlight int) bool { return float64(2*inFlight) > w.size }

// observe records the time of a part. One window of fast parts doubles the size if it is busy, and one of slow parts halves it.
// After that it grows more slowly, because the delay shows only a round trip later.
func (w *window) observe(took time.Duration, busy bool) {
	if w.fastest == 0 || took < w.fastest {
		w.fastest = took
	}
	switch {
	case took > w.fastest*5/3 && w.size > w.least:
		w.size, w.growth = max(w.size-0.5, w.least), 0.25
	case took < w.fastest*4/3 && busy && w.fastest >= longTrip:
		w.size = min(w.size+w.growth, w.most)
	}
}

// transfer limits the parts that one upload holds. It never waits for the node's budget, so other uploads can only keep
// it at its smallest window.
type transfer struct {
	budget   *semaphore.Weighted
	finished chan struct{} // has a value after a finish

	mu       sync.Mutex // guards the fields below
	window   window
	inFlight int
}

func (s *Service) newWindowedTransfer() *transfer {
	return &transfer{budget: s.budget, finished: make(chan struct{}, 1), window: newWindow(chunksInFlight)}
}

// tryStart reports whether another part may begin. It always may if none is in flight.
func (t *transfer) tryStart() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.inFlight >= chunksInFlight && !(t.window.hasRoom(t.inFlight) && t.budget.TryAcquire(store.BlobChunkBytes)) {
		return false
	}
	t.inFlight++
	return true
}

// start waits until another part may begin, and reports whether the window is busy.
func (t *transfer) start() (busy bool) {
	for !t.tryStart() {
		<-t.finished
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.window.isBusy(t.inFlight)
}

func (t *transfer) observe(took time.Duration, busy bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.window.observe(took, busy)
}

// widen opens the window fully, for a transfer that flow control paces.
func (t *transfer) widen() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.window.size = t.window.most
}

func (t *transfer) finish() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inFlight--
	if t.inFlight >= chunksInFlight {
		t.budget.Release(store.BlobChunkBytes)
	}
	select {
	case t.finished <- struct{}{}:
	default:
	}
}

// limiter bounds the chunks in flight for each function by a window. Waiters are served in order.
type limiter struct {
	least int

	mu     sync.Mutex // guards queues and their fields
	queues map[string]*slotQueue
}

type slotQueue struct {
	window   window
	inFlight int
	waiting  []waiter // empty while the window has room
	usedAt   time.Time
}

type waiter struct {
	chunks   int
	admitted chan struct{}
}

// acquire waits for a free slot, and takes one for each chunk. The caller passes the outcome of its write to release.
func (l *limiter) acquire(ctx context.Context, function string, chunks int) (release func(error), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.queues == nil {
		l.queues = map[string]*slotQueue{}
	}
	if l.queues[function] == nil {
		l.queues[function] = &slotQueue{window: newWindow(l.least)}
	}
	q, w := l.queues[function], waiter{chunks, make(chan struct{})}
	q.waiting = append(q.waiting, w)
	q.admit()
	l.mu.Unlock()
	select {
	case <-w.admitted:
	case <-ctx.Done():
	}
	l.mu.Lock()
	if i := slices.Index(q.waiting, w); i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
		return nil, context.Cause(ctx)
	}
	began, busy := time.Now(), q.window.isBusy(q.inFlight)
	return func(err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		q.inFlight, q.usedAt = q.inFlight-chunks, time.Now()
		if err == nil { // a refusal says nothing about the link
			for range chunks {
				q.window.observe(q.usedAt.Sub(began), busy)
			}
		}
		q.admit()
	}, nil
}

func (q *slotQueue) admit() {
	for len(q.waiting) > 0 && q.window.hasRoom(q.inFlight) {
		close(q.waiting[0].admitted)
		q.waiting, q.inFlight = q.waiting[1:], q.inFlight+q.waiting[0].chunks
	}
}

// expire forgets the unused windows.
func (l *limiter) expire(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.queues, func(_ string, q *slotQueue) bool { return q.inFlight == 0 && now.Sub(q.usedAt) > windowMemory })
}
