package sandbox

import (
	"context"
	goruntime "runtime"
	"slices"
	"sync"
)

// scheduler limits how many guests run concurrently, leaving CPU capacity for the garbage collector and network I/O. A
// turn is a time slice that lasts for one grant of fuel. The first grant needs no turn, so short calls never wait. The
// waiter with the fewest turns so far goes first (least attained service), but every fourth turn goes to the oldest
// waiter to prevent starvation. In FIFO order, a guest competing with 16 infinite loops would wait 6.7 ms.
type scheduler struct {
	mu      sync.Mutex
	free    int
	waiting []waiter // oldest first
	served  int      // turns granted to waiters
}

type waiter struct {
	had     int           // turns so far
	granted chan struct{} // closed when its turn has come
}

// take waits for a turn. had is the guest's number of turns so far. It returns false if ctx is done first.
func (t *scheduler) take(ctx context.Context, had int) bool {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return true
	}
	return t.wait(ctx, had)
}

// pass yields the turn and waits for another. If no guest is waiting, it keeps the turn and only yields to other
// goroutines.
func (t *scheduler) pass(ctx context.Context, had int) bool {
	t.mu.Lock()
	if len(t.waiting) == 0 {
		t.mu.Unlock()
		goruntime.Gosched()
		return true
	}
	t.next()
	return t.wait(ctx, had)
}

// give releases a turn.
func (t *scheduler) give() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiting) == 0 {
		t.free++
		return
	}
	t.next()
}

// next grants a turn to a waiter. The caller holds mu.
func (t *scheduler) next() {
	first := 0
	if t.served++; t.served%4 != 0 {
		for i, w := range t.waiting {
			if w.had < t.waiting[first].had {
				first = i
			}
		}
	}
	close(t.waiting[first].granted)
	t.waiting = slices.Delete(t.waiting, first, first+1)
}

// wait joins the queue. The caller holds mu, which is released.
func (t *scheduler) wait(ctx context.Context, had int) bool {
	granted := make(chan struct{})
	t.waiting = append(t.waiting, waiter{had, granted})
	t.mu.Unlock()
	select {
	case <-granted:
		return true
	case <-ctx.Done():
	}
	t.mu.Lock()
	if i := slices.IndexFunc(t.waiting, func(w waiter) bool { return w.granted == granted }); i >= 0 {
		t.waiting = slices.Delete(t.waiting, i, i+1)
		t.mu.Unlock()
		return false
	}
	t.mu.Unlock()
	t.give() // the turn was granted just as ctx was canceled
	return false
}
