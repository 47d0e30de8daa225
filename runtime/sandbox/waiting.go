package sandbox

import (
	"context"
	"time"
)

// A running guest can write to any page of its memory unnoticed, so it is charged for all of them. While it waits for I/O it
// is suspended: charged only for its private pages, until it has claimed the others back. Counting pages takes a system
// call, and most waits are short, so that happens only when memory is needed, and otherwise every measureInterval.

const measureInterval = 500 * time.Millisecond

// waitSuspended runs f, during which the instance may be suspended. It aborts a guest that cannot get its memory back.
func (i *Instance) waitSuspended(ctx context.Context, f func()) {
	if i.waiting || i.returned { // Nothing recovers an abort after the guest has returned.
		f()
		return
	}
	func() {
		i.setWaiting(true)
		defer i.setWaiting(false) // f may panic to abort the guest
		f()
	}()
	if i.memory.suspendedBytes == 0 {
		return
	}
	if !i.claim(wakeClaim, i.memory.suspendedBytes).acquire(ctx.Done()) {
		if ctx.Err() != nil {
			panic(context.Cause(ctx))
		}
		panic(ErrMemory)
	}
	i.memory.resume()
}

func (i *Instance) claim(kind claimKind, bytes int64) claim {
	return claim{account: i.module.memoryAccount, instance: i, kind: kind, bytes: bytes}
}

func (i *Instance) setWaiting(waiting bool) {
	a, b := i.module.memoryAccount, i.module.engine.memoryBudget
	i.waitMu.Lock()
	defer i.waitMu.Unlock()
	i.waiting = waiting
	whole := i.memory.suspendedBytes == 0
	measure := waiting && whole && i.memory.reservedBytes > idleInstanceOverheadBytes
	b.mu.Lock()
	if measure && len(b.queue) > 0 {
		b.mu.Unlock()
		i.suspend()
		measure = false
		b.mu.Lock()
	}
	defer b.mu.Unlock()
	a.setRunning(i, !waiting && whole)
	if !measure {
		delete(b.unmeasured, i)
		if waiting {
			b.dispatch()
		}
		return
	}
	b.unmeasured[i] = struct{}{}
	if !b.measureDue {
		b.measureDue = true
		time.AfterFunc(measureInterval, b.measureAll)
	}
}

func (b *memoryBudget) measureAll() {
	b.mu.Lock()
	b.measureDue = false
	left := len(b.unmeasured)
	b.mu.Unlock()
	b.suspendWaiting(func() bool {
		left--
		return left < 0
	})
}

// suspendWaiting suspends waiting instances until enough returns true, and reports whether it did.
func (b *memoryBudget) suspendWaiting(enough func() bool) bool {
	for !enough() {
		if !b.suspendOne() {
			return false
		}
	}
	return true
}

// suspendOne reports false if all waiting instances have been measured.
func (b *memoryBudget) suspendOne() bool {
	b.measuring.Lock()
	defer b.measuring.Unlock()
	var i *Instance
	b.mu.Lock()
	for i = range b.unmeasured {
		break
	}
	b.mu.Unlock()
	if i == nil {
		return false
	}
	i.waitMu.Lock()
	defer i.waitMu.Unlock()
	if i.waiting {
		i.suspend()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.unmeasured, i) // Until now, queued claims had to expect its memory.
	return true
}

// suspend lowers the charge of an instance in use to its private pages. The caller holds waitMu.
func (i *Instance) suspend() {
	m, t := i.memory, i.module.engine.dirtyPages
	if t == nil {
		return
	}
	pages, err := m.space.grow(m.peakSize) // Those that earlier requests have added are still allocated.
	if err != nil {
		return
	}
	private, err := t.privateBytes(pages)
	if err != nil {
		return
	}
	spare := m.suspend(private + idleInstanceOverheadBytes)
	a := i.module.memoryAccount
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	a.suspended += spare
	i.tenancy.suspended += spare
	i.tenancy.held -= spare
	a.charge(-spare)
	a.budget.dispatch()
}

// reserveGrowth reserves memory for a running guest. Other guests may run while it waits.
func (i *Instance) reserveGrowth(bytes int64) bool {
	c := i.claim(growClaim, bytes)
	if c.acquireNow() {
		return true
	}
	var canceled <-chan struct{}
	if i.ctx != nil {
		canceled = i.ctx.Done()
	}
	i.releaseTimeSlice() // The next refill takes another.
	defer func(start time.Time) { i.blockedTime += time.Since(start) }(time.Now())
	return c.wait(canceled)
}
