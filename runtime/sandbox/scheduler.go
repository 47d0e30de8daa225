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
	mu                sync.Mutex
	freeTimeSlices    int
	waiting           []waiter // oldest first
	timeSlicesGranted int      // turns granted to waiters
}

type waiter struct {
	priorTimeSlices int           // turns so far
	granted         chan struct{} // closed when the waiter is granted a turn
}

// acquireTimeSlice waits for a turn. priorTurns is the guest's number of turns so far. It returns false if ctx is done first.
func (t *scheduler) acquireTimeSlice(ctx context.Context, priorTurns int) bool {
	t.mu.Lock()
	if t.freeTimeSlices > 0 {
		t.freeTimeSlices--
		t.mu.Unlock()
		return true
	}
	return t.waitForTimeSlice(ctx, priorTurns)
}

// yieldTimeSlice yields the turn and waits for another. If no guest is waiting, it keeps the turn and only yields to other
// goroutines.
func (t *scheduler) yieldTimeSlice(ctx context.Context, priorTurns int) bool {
	t.mu.Lock()
	if len(t.waiting) == 0 {
		t.mu.Unlock()
		goruntime.Gosched()
		return true
	}
	t.grantNextTimeSlice()
	return t.waitForTimeSlice(ctx, priorTurns)
}

// releaseTimeSlice releases a turn.
func (t *scheduler) releaseTimeSlice() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiting) == 0 {
		t.freeTimeSlices++
		return
	}
	t.grantNextTimeSlice()
}

// grantNextTimeSlice grants a turn to a waiter. The caller holds mu.
func (t *scheduler) grantNextTimeSlice() {
	first := 0
	if t.timeSlicesGranted++; t.timeSlicesGranted%4 != 0 {
		for i, w := range t.waiting {
			if w.priorTimeSlices < t.waiting[first].priorTimeSlices {
				first = i
			}
		}
	}
	close(t.waiting[first].granted)
	t.waiting = slices.Delete(t.waiting, first, first+1)
}

// waitForTimeSlice joins the queue. The caller holds mu, which is released.
func (t *scheduler) waitForTimeSlice(ctx context.Context, priorTurns int) bool {
	granted := make(chan struct{})
	t.waiting = append(t.waiting, waiter{priorTurns, granted})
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
	t.releaseTimeSlice() // the turn was granted just as ctx was canceled
	return false
}
