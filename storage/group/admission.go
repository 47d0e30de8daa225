package group

import (
	"cmp"
	"container/list"
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"
)

// A write that times out after it was sent has an unknown outcome. Each node therefore sends only as many bytes as the group
// confirms in about targetWriteTime. Further writes wait on the node that has issued them, where a refusal is definite and
// costs the primary nothing. Like TCP's, the windows of several nodes share the capacity without any coordination.

const (
	// targetWriteTime exceeds two of the longest round trips, and is below the time after which a standby is left behind.
	targetWriteTime = time.Second

	minWriteWindow     = 1 << 20
	initialWriteWindow = 4 << 20
	maxWriteWindow     = 16 << 20 // Raft has no more in flight to a member
	writeOverhead      = 512      // bytes that each write counts beside its own

	// LargeWriteBytes is the size above which writes have a window of their own, so that small ones do not wait for them.
	LargeWriteBytes = 16 << 10

	// A write waits for burstWait. If that was in vain, the load is more than a burst, and a long queue would only hold
	// memory. New writes then wait for overloadWait, until none has been refused for overloadMemory.
	burstWait      = failoverWait
	overloadWait   = 500 * time.Millisecond
	overloadMemory = 2 * time.Second

	// refusalMemory is how long refusals are reported, and an unused window is kept.
	refusalMemory = time.Minute
)

// PendingWrite describes a write for Admit.
type PendingWrite struct {
	Function string
	Stores   string // the kind of storage, as in "blob stores"; each has its own windows
	Bytes    int
	// Continues marks a later part of a write. It waits for its turn, but is not refused, which would waste the earlier parts.
	Continues bool

	isCall bool // see AdmitObjectCall
}

// ObjectStores is the value of PendingWrite.Stores for Durable Objects.
const ObjectStores = "Durable Objects"

// Admit waits until a write may be sent, and must precede the first attempt at it. The caller calls done after the last attempt.
// The error is the context's, or a StatusError if the function writes more than its group can store.
func (s *Service) Admit(ctx context.Context, w PendingWrite) (done func(), err error) {
	return s.admission.admit(ctx, w)
}

// AdmitObjectCall is Admit for a call to a Durable Object that is expected to write a large number of bytes. The caller calls
// done once the writes are durable. Calls have a window of their own, because their commits pass Admit too.
func (s *Service) AdmitObjectCall(ctx context.Context, function string, bytes int) (done func(), err error) {
	done, err = s.Admit(ctx, PendingWrite{Function: function, Stores: ObjectStores, Bytes: bytes, isCall: true})
	if err != nil {
		return nil, err
	}
	// Earlier calls may have written only after a fetch. This one runs when their commits have been sent.
	passed, err := s.Admit(ctx, PendingWrite{
		Function:  function,
		Stores:    ObjectStores,
		Bytes:     LargeWriteBytes + 1,
		Continues: true,
	})
	if err != nil {
		done()
		return nil, err
	}
	passed()
	return done, nil
}

// admission holds the write windows of a node. The zero value is ready to use.
type admission struct {
	mu      sync.Mutex // guards windows and their fields
	windows map[windowKey]*writeWindow
}

type windowKey struct {
	function, stores string
	large, calls     bool
}

type writeWindow struct {
	size, inFlight int       // bytes
	waiting        list.List // of *waitingWrite, oldest first; empty if nothing is in flight
	usedAt         time.Time
	overloadedAt   time.Time // when a write last waited its full time in vain
	refusedAt      time.Time
}

type waitingWrite struct {
	bytes    int
	admitted chan struct{}
}

func (a *admission) admit(ctx context.Context, write PendingWrite) (done func(), err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	w, bytes := a.windowFor(write), write.Bytes+writeOverhead
	if w.inFlight < w.size { // nothing is waiting
		w.inFlight += bytes
	} else if err := a.wait(ctx, w, write); err != nil {
		return nil, err
	}
	sent := time.Now()
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		w.finish(bytes, sent)
	}, nil
}

func (a *admission) windowFor(write PendingWrite) *writeWindow {
	key := windowKey{write.Function, write.Stores, write.Bytes > LargeWriteBytes, write.isCall}
	if a.windows == nil {
		a.windows = map[windowKey]*writeWindow{}
	}
	if a.windows[key] == nil {
		a.windows[key] = &writeWindow{size: initialWriteWindow}
	}
	return a.windows[key]
}

// wait queues a write until it is in flight. It requires mu, and releases it meanwhile.
func (a *admission) wait(ctx context.Context, w *writeWindow, write PendingWrite) error {
	limit := burstWait
	if time.Since(w.overloadedAt) < overloadMemory {
		limit = overloadWait
	}
	patience := limit
	if deadline, ok := ctx.Deadline(); ok { // a write that is sent at the last moment would have an unknown outcome
		left := time.Until(deadline)
		patience = min(limit, max(left/2, left-targetWriteTime))
	}
	var expired <-chan time.Time
	if !write.Continues {
		expired = time.After(patience)
	}
	admitted := make(chan struct{})
	place := w.waiting.PushBack(&waitingWrite{write.Bytes + writeOverhead, admitted})
	a.mu.Unlock()
	select {
	case <-admitted:
	case <-expired:
	case <-ctx.Done():
	}
	a.mu.Lock()
	select {
	case <-admitted:
		return nil
	default:
	}
	w.waiting.Remove(place)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	w.refusedAt = time.Now()
	if patience == limit {
		w.overloadedAt = w.refusedAt
	}
	return Errorf(http.StatusServiceUnavailable, "nothing was written, because the %s of %s receive writes faster than their replicas store them: try again later", write.Stores, write.Function)
}

// finish adapts the window to the time that a write has taken, and admits the next ones. One window of slow writes halves the
// size, and one of fast writes doubles it.
func (w *writeWindow) finish(bytes int, sent time.Time) {
	w.usedAt = time.Now()
	switch took := w.usedAt.Sub(sent); {
	case took > targetWriteTime:
		w.size = max(w.size-bytes/2, minWriteWindow)
	case took < targetWriteTime*3/4 && w.waiting.Len() > 0:
		w.size = min(w.size+bytes, maxWriteWindow)
	}
	w.inFlight -= bytes
	for w.inFlight < w.size && w.waiting.Len() > 0 {
		next := w.waiting.Remove(w.waiting.Front()).(*waitingWrite)
		w.inFlight += next.bytes
		close(next.admitted)
	}
}

// expire forgets the unused windows.
func (a *admission) expire(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.windows, func(_ windowKey, w *writeWindow) bool { return w.inFlight == 0 && now.Sub(w.usedAt) > refusalMemory })
}

// Overload describes storage to which this node has refused writes in the last minute.
type Overload struct{ Function, Stores string }

// Overloads returns the overloaded storage in alphabetical order.
func (s *Service) Overloads(now time.Time) (all []Overload) {
	a := &s.admission
	a.mu.Lock()
	defer a.mu.Unlock()
	for key, w := range a.windows {
		if now.Sub(w.refusedAt) < refusalMemory {
			all = append(all, Overload{key.function, key.stores})
		}
	}
	slices.SortFunc(all, func(a, b Overload) int {
		return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Stores, b.Stores))
	})
	return slices.Compact(all)
}
