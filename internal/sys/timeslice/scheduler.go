package sandbox

import (
	"context"
	goruntime "runtime"
	"slices"
	"sync"
	"time"
)

// timeSlice is how long a guest runs before other guests and goroutines get a turn. Longer slices do not raise the
// throughput, and they add to the latency of other requests.
const timeSlice = 500 * time.Microsecond

// scheduler limits how many guests run concurrently to the number of CPUs, so that other goroutines never queue behind
// more than one guest. The first grant of fuel needs no time slice, so short calls never wait. The waiter with the
// fewest slices so far goes first (least attained service), but every fourth slice goes to the oldest waiter to prevent
// starvation. In FIFO order, a guest would wait for every infinite loop that it competes with.
type scheduler struct {
	network *networkPoller // may be nil

	mu                sync.Mutex
	freeTimeSlices    int
	waiting           []waiter // oldest first
	timeSlicesGranted int      // time slices granted to waiters
}

type waiter struct {
	priorTimeSlices int           // time slices that the guest has had so far
	granted         chan struct{} // closed when the waiter is granted a time slice
}

// acquireTimeSlice waits for a time slice. priorTimeSlices is the number of slices that the guest has had so far. It
// returns false if ctx is done first.
func (t *scheduler) acquireTimeSlice(ctx context.Context, priorTimeSlices int) bool {
	t.mu.Lock()
	if t.freeTimeSlices > 0 {
		t.freeTimeSlices--
		t.mu.Unlock()
		return true
	}
	return t.waitForTimeSlice(ctx, priorTimeSlices)
}

// yieldTimeSlice gives up the time slice and waits for another. If guests occupy all CPUs, it first lets network I/O
// and other goroutines run. If no guest is waiting, it keeps the slice.
func (t *scheduler) yieldTimeSlice(ctx context.Context, priorTimeSlices int) bool {
	t.mu.Lock()
	idleCPU := t.freeTimeSlices > 0
	t.mu.Unlock()
	if idleCPU { // yielding would only move the guest to a CPU with cold caches
		return true
	}
	if t.network != nil {
		t.network.poll()
	}
	goruntime.Gosched()
	t.mu.Lock()
	if len(t.waiting) == 0 {
		t.mu.Unlock()
		return true
	}
	t.grantNextTimeSlice()
	return t.waitForTimeSlice(ctx, priorTimeSlices)
}

func (t *scheduler) releaseTimeSlice() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiting) == 0 {
		t.freeTimeSlices++
		return
	}
	t.grantNextTimeSlice()
}

// grantNextTimeSlice grants a time slice to a waiter. The caller holds mu.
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
func (t *scheduler) waitForTimeSlice(ctx context.Context, priorTimeSlices int) bool {
	granted := make(chan struct{})
	t.waiting = append(t.waiting, waiter{priorTimeSlices, granted})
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
	t.releaseTimeSlice() // the time slice was granted just as ctx was canceled
	return false
}
