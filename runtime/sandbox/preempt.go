package sandbox

import (
	"slices"
	"time"
)

const (
	// reliefInterval is how often memory is freed while claims are queued.
	reliefInterval = 10 * time.Millisecond
	// A claim within its share waits this long for instances to end by themselves, before some are preempted. The longer
	// time applies if its module makes progress meanwhile.
	preemptAfter     = 15 * time.Millisecond
	preemptBusyAfter = 100 * time.Millisecond
	// abortTime is how long the memory of a preempted instance is expected back. After that, another one is chosen.
	abortTime = 500 * time.Millisecond
)

// OnPreempt lets the engine end this use of the instance when its module exceeds its fair share of the memory and another
// module needs it. abort must make the caller reach End soon, and must not block. It is called at most once, from another
// goroutine, and possibly just after End.
func (i *Instance) OnPreempt(abort func()) {
	b := i.module.engine.memoryBudget
	b.mu.Lock()
	defer b.mu.Unlock()
	i.tenancy.abort = abort
}

// scheduleRelief makes sure that relieve runs while claims are queued. The caller holds mu.
func (b *memoryBudget) scheduleRelief() {
	if len(b.queue) > 0 && !b.reliefDue {
		b.reliefDue = true
		time.AfterFunc(reliefInterval, b.relieve)
	}
}

// relieve frees memory for the queued claims: unused memory for all, and that of preempted instances for those within their share.
func (b *memoryBudget) relieve() {
	oldest := map[*memoryAccount]*claim{}
	b.mu.Lock()
	for _, c := range slices.Backward(b.queue) {
		oldest[c.account] = c
	}
	b.mu.Unlock()
	for _, c := range oldest {
		c.reclaim(func() bool {
			b.mu.Lock()
			defer b.mu.Unlock()
			return !slices.Contains(b.queue, c)
		})
	}
	b.mu.Lock()
	b.dispatch()
	aborts, collect := b.chooseVictims(time.Now())
	b.mu.Unlock()
	for _, abort := range aborts {
		abort()
	}
	if collect {
		b.collectGarbage()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.reliefDue = false
	b.scheduleRelief()
}

// chooseVictims returns the abort functions of the instances that must end for overdue claims, and whether only a garbage
// collection is missing. It takes the newest instances, which lose the least work, from the largest accounts. The caller
// holds mu.
func (b *memoryBudget) chooseVictims(now time.Time) (aborts []func(), collect bool) {
	missing, share := -b.free, b.totalBytes
	for _, c := range b.queue {
		waited := now.Sub(c.queuedAt)

		// A claimant with running instances still makes progress, so it waits longer before it preempts others. Instances
		// that wait for I/O or memory do not count as running.
		overdue := waited >= preemptBusyAfter || (waited >= preemptAfter && c.account.running == 0)
		if c.owed && overdue { // only an account within its share may preempt others
			missing += c.bytes
			share = min(share, c.account.held+c.bytes)
		}
	}
	if missing <= 0 {
		return nil, false
	}

	// Nothing has to be preempted for memory that is already on its way back.
	for _, bytes := range b.awaitingGC {
		missing -= bytes
	}
	if missing <= 0 {
		return nil, true
	}
	staying := map[*memoryAccount]int64{}
	for a := range b.active {
		leaving := a.leavingBytes(now)
		staying[a] = a.held - b.awaitingGC[a] - leaving
		missing -= leaving
	}

	// An account loses instances only while it holds more than the smallest claimant would.
	for missing > 0 {
		var largest *memoryAccount
		for a, bytes := range staying {
			if bytes > max(share, staying[largest]) {
				largest = a
			}
		}
		if largest == nil {
			break
		}

		victim := largest.newestPreemptible()
		if victim == nil {
			delete(staying, largest)
			continue
		}
		victim.abortedAt = now
		aborts = append(aborts, victim.abort)
		staying[largest] -= victim.held
		missing -= victim.held
	}
	return aborts, false
}

// leavingBytes returns the memory of the instances that have just been preempted. The caller holds mu.
func (a *memoryAccount) leavingBytes(now time.Time) (bytes int64) {
	for i := range a.instances {
		if now.Sub(i.tenancy.abortedAt) < abortTime {
			bytes += i.tenancy.held
		}
	}
	return bytes
}

// newestPreemptible returns nil if no instance can be preempted. The caller holds mu.
func (a *memoryAccount) newestPreemptible() (newest *tenancy) {
	for i := range a.instances {
		t := &i.tenancy
		preemptible := t.abort != nil && t.abortedAt.IsZero()
		if preemptible && (newest == nil || t.admission > newest.admission) {
			newest = t
		}
	}
	return newest
}
