package sandbox

import (
	"slices"
	"time"
)

// claim is a request for memory. One that does not fit first frees what nobody uses, and may then wait in the budget's queue.
type claim struct {
	account  *memoryAccount
	instance *Instance // nil only for a hostClaim
	kind     claimKind
	bytes    int64
	patient  bool // an admitClaim whose request cannot move to another node

	// These are set while the claim is queued.
	queuedAt time.Time
	owed     bool // the account is within its share
	decided  chan bool
}

type claimKind uint8

const (
	admitClaim claimKind = iota // starts the use of an instance
	wakeClaim                   // takes back what an instance released while it waited for I/O
	growClaim                   // adds to the memory, the stack or the buffers of a running guest
	hostClaim                   // for images and other buffers
)

const (
	// admitWait is how long a new instance waits for those of its own module. It is shorter than a gateway's wait for a
	// node to accept a request.
	admitWait = 200 * time.Millisecond
	// owedWait is how long a claim within its share waits for the instances of other modules to end.
	owedWait = 2 * time.Second
	// continueWait is how long a guest that has started waits. It is long, because its request cannot move to another node.
	continueWait = 10 * time.Second
)

// acquire grants the claim, waiting if that may help, and reports whether it succeeded. canceled may be nil.
func (c claim) acquire(canceled <-chan struct{}) bool { return c.acquireNow() || c.wait(canceled) }

// acquireNow is like acquire, but never waits.
func (c claim) acquireNow() bool { return c.tryGrant() || c.reclaim(c.tryGrant) }

func (c *claim) tryGrant() bool {
	b := c.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.fits(c) {
		return false
	}
	c.grant()
	return true
}

// grant charges the claim. The caller holds mu.
func (c *claim) grant() {
	a, i := c.account, c.instance
	a.charge(c.bytes)
	switch c.kind {
	case admitClaim:
		a.enter(i)
	case wakeClaim:
		a.suspended -= i.tenancy.suspended
		i.tenancy.suspended = 0
	}
	if c.kind != hostClaim {
		a.setRunning(i, true)
	}
	if i != nil {
		i.tenancy.held += c.bytes
	}
}

// reclaim frees unused memory, cheapest first, until enough returns true. It returns the last result of enough.
func (c *claim) reclaim(enough func() bool) bool {
	b := c.account.budget
	if b.suspendWaiting(enough) {
		return true
	}
	b.mu.Lock()
	exceedsLimit, headroom := c.exceedsLimit(), b.owedBytes+c.headroom()
	b.mu.Unlock()
	if exceedsLimit {
		c.account.evictIdle()
	}
	for _, need := range []int64{c.bytes, c.bytes + headroom} {
		if enough() {
			return true
		}
		if b.freeBytes() < need {
			b.evictIdle(need)
		}
	}
	return enough()
}

// wait queues the claim until dispatch decides it.
func (c claim) wait(canceled <-chan struct{}) bool {
	b := c.account.budget
	c.queuedAt, c.decided = time.Now(), make(chan bool, 1)
	b.mu.Lock()
	if c.blocksInstance() {
		c.account.setRunning(c.instance, false)
		c.account.blocked++
	}
	b.queue = append(b.queue, &c)
	b.dispatch()
	b.scheduleRelief()
	b.mu.Unlock()
	select {
	case granted := <-c.decided:
		return granted
	case <-canceled:
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if at := slices.Index(b.queue, &c); at >= 0 {
		b.queue = slices.Delete(b.queue, at, at+1)
		c.decide(false)
		b.dispatch()
	}
	return <-c.decided
}

func (c *claim) blocksInstance() bool { return c.kind == wakeClaim || c.kind == growClaim }

// dispatch decides the queued claims that fit or have waited for long enough. The caller holds mu.
func (b *memoryBudget) dispatch() {
	b.owedBytes = 0
	if len(b.queue) == 0 {
		return
	}
	b.markOwed()
	now := time.Now()
	b.queue = slices.DeleteFunc(b.queue, func(c *claim) bool {
		fits := b.fits(c)
		if !fits && now.Sub(c.queuedAt) < c.patience() {
			return false
		}
		if c.owed {
			b.owedBytes -= c.bytes
		}
		c.decide(fits)
		return true
	})
}

// markOwed finds the queued claims that are within their account's share, together with its earlier ones. The caller holds mu.
func (b *memoryBudget) markOwed() {
	earlier := map[*memoryAccount]int64{}
	for _, c := range b.queue {
		together := claim{account: c.account, kind: c.kind, bytes: earlier[c.account] + c.bytes}
		c.owed = !together.exceedsLimit() && together.withinShare()
		if c.owed {
			earlier[c.account] = together.bytes
			b.owedBytes += c.bytes
		}
	}
}

// patience returns how long the claim may stay queued. If all running instances wait to grow, one is denied. It then
// counts as running, so the others wait for its memory. The caller holds mu.
func (c *claim) patience() time.Duration {
	a := c.account
	expected := a.expectsMemory() || len(a.budget.unmeasured) > 0 // Instances may have begun to wait since reclaim.
	switch {
	case c.bytes > a.limit:
		return 0
	case c.kind == wakeClaim, c.kind == growClaim && expected, c.patient && expected:
		return continueWait
	case c.owed:
		return owedWait
	case c.kind == admitClaim && expected:
		return admitWait
	}
	return 0
}

// decide ends the wait of a claim. The caller holds mu, and removes the claim from the queue.
func (c *claim) decide(granted bool) {
	if c.blocksInstance() {
		c.account.blocked--
		c.account.setRunning(c.instance, true)
	}
	if granted {
		c.grant()
	}
	c.decided <- granted
}
