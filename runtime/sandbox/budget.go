package sandbox

import (
	"sync"
	"time"
)

// memoryBudget divides a node's guest memory among accounts, one for each module.
//
// Shares are max-min fair: an account is within its share if its amount would fit after cutting every larger account down
// to that amount. An account may exceed its share while memory is free. It then leaves some headroom for newcomers, and
// loses instances if that is not enough (see preempt.go).
type memoryBudget struct {
	totalBytes int64
	onChange   func(delta int64) // called with each change
	evictIdle  func(need int64)  // evicts idle instances to make need bytes available

	measuring sync.Mutex // held during suspendOne; taken before Instance.waitMu, which is taken before mu

	mu           sync.Mutex // guards the fields below, all accounts and each instance's tenancy
	free         int64
	active       map[*memoryAccount]struct{} // accounts with instances in use
	unmeasured   map[*Instance]struct{}      // waiting instances that are still charged for their whole memory
	awaitingGC   map[*memoryAccount]int64    // bytes that the next garbage collection frees
	queue        []*claim                    // oldest first
	owedBytes    int64                       // queued claims of accounts that are within their share
	admissions   uint64
	lastAdmitted *memoryAccount
	aloneSince   time.Time // since when lastAdmitted has had all admissions
	measureDue   bool      // a timer will call measureAll
	reliefDue    bool      // a timer will call relieve
}

// memoryAccount is one module's part of a memoryBudget.
type memoryAccount struct {
	budget    *memoryBudget
	limit     int64
	evictIdle func() // evicts the module's idle instances

	held      int64
	suspended int64                  // bytes that waiting instances need back before they continue
	garbage   int64                  // bytes that a pending or running garbage collection frees
	instances map[*Instance]struct{} // in use
	running   int                    // instances that wait neither for I/O nor for memory
	blocked   int                    // instances that wait for memory
}

// These parts of the budget are given as divisors.
const (
	// headroomDivisor is the part that accounts above their share leave to the others.
	headroomDivisor = 8
	// wakeRoomDivisor is the part that new instances leave for waking the waiting ones. Those leave half of it for growth.
	wakeRoomDivisor = 16
)

// aloneAfter is how long an account must have been the only one to start instances before it may use the headroom.
const aloneAfter = 10 * time.Second

func newMemoryBudget(size int64, onChange func(delta int64), evictIdle func(need int64)) *memoryBudget {
	return &memoryBudget{
		totalBytes: size,
		onChange:   onChange,
		evictIdle:  evictIdle,
		free:       size,
		active:     map[*memoryAccount]struct{}{},
		unmeasured: map[*Instance]struct{}{},
		awaitingGC: map[*memoryAccount]int64{},
	}
}

// newAccount returns an account that may hold three quarters of the budget.
func (b *memoryBudget) newAccount(evictIdle func()) *memoryAccount {
	return &memoryAccount{
		budget:    b,
		limit:     b.totalBytes - b.totalBytes/4,
		evictIdle: evictIdle,
		instances: map[*Instance]struct{}{},
	}
}

func (b *memoryBudget) freeBytes() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.free
}

// fits reports whether a claim can be granted now. The caller holds mu.
func (b *memoryBudget) fits(c *claim) bool {
	left := b.free - c.bytes
	yieldsToBlocked := c.kind == admitClaim && c.account.blocked > 0 // running instances precede new ones
	if left < 0 || c.exceedsLimit() || yieldsToBlocked {
		return false
	}
	return left >= b.owedBytes+c.headroom() || c.withinShare()
}

// ownRoom returns the bytes that a claim must leave to its account's other instances. The caller holds mu.
func (c *claim) ownRoom() int64 {
	a := c.account
	room := min(a.suspended, a.budget.totalBytes/wakeRoomDivisor)
	switch {
	case c.kind == admitClaim:
		return room
	case c.kind == wakeClaim && a.running > 0:
		return room / 2
	}
	return 0
}

// exceedsLimit reports whether the account's own limit rules the claim out. The caller holds mu.
func (c *claim) exceedsLimit() bool { return c.account.held+c.bytes+c.ownRoom() > c.account.limit }

// headroom returns the bytes that must stay free if a claim exceeds its account's share. Any account may run one
// instance. The caller holds mu.
func (c *claim) headroom() int64 {
	a, b := c.account, c.account.budget
	switch {
	case c.kind == wakeClaim && a.running > 0:
		return b.totalBytes / headroomDivisor / 2
	case c.kind != admitClaim || len(a.instances) == 0:
		return 0
	case len(b.active) == 1 && b.lastAdmitted == a && time.Since(b.aloneSince) >= aloneAfter:
		return c.ownRoom()
	}
	return b.totalBytes / headroomDivisor
}

// withinShare reports whether the account is within its fair share even with the claim. The caller holds mu.
func (c *claim) withinShare() bool {
	a, b := c.account, c.account.budget
	left := b.free - c.bytes - b.totalBytes/headroomDivisor
	for other := range b.active {
		left += max(0, other.held-(a.held+c.bytes))
	}
	return left >= 0 && !c.exceedsLimit()
}

// charge adds n bytes, which may be negative, to the account. The caller holds mu.
func (a *memoryAccount) charge(n int64) {
	a.held += n
	a.budget.free -= n
	a.budget.onChange(n)
}

// expectsMemory reports whether waiting may help. Running instances soon end or wait. The caller holds mu.
func (a *memoryAccount) expectsMemory() bool { return a.running > 0 || a.garbage > 0 }

// reserve reserves n bytes that belong to no instance, and reports whether it succeeded.
func (a *memoryAccount) reserve(n int64) bool {
	return claim{account: a, kind: hostClaim, bytes: n}.acquire(nil)
}

func (a *memoryAccount) release(n int64) {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	a.charge(-n)
	a.budget.dispatch()
}

func (a *memoryAccount) heldBytes() int64 {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	return a.held
}

// tenancy is what the budget knows about an instance that is in use.
type tenancy struct {
	admission uint64 // higher for newer instances; 0 if the instance is not in use
	running   bool
	held      int64
	suspended int64
	abort     func() // see Instance.OnPreempt
	abortedAt time.Time
}

// setRunning records whether an instance counts as running. The caller holds mu.
func (a *memoryAccount) setRunning(i *Instance, running bool) {
	switch {
	case running && !i.tenancy.running:
		a.running++
	case !running && i.tenancy.running:
		a.running--
	}
	i.tenancy.running = running
}

// enter records that an instance is in use. The caller holds mu.
func (a *memoryAccount) enter(i *Instance) {
	b := a.budget
	if b.lastAdmitted != a && b.lastAdmitted != nil {
		b.aloneSince = time.Now()
	}
	b.lastAdmitted = a
	b.admissions++
	i.tenancy = tenancy{admission: b.admissions}
	if i.memory != nil {
		i.tenancy.held = i.memory.reservedBytes + i.keptBytes
	}
	a.instances[i], b.active[a] = struct{}{}, struct{}{}
}

// leave undoes enter, if the instance is in use, and releases bytes.
func (a *memoryAccount) leave(i *Instance, bytes int64) {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	a.charge(-bytes)
	a.setRunning(i, false)
	a.suspended -= i.tenancy.suspended
	i.tenancy = tenancy{}
	delete(a.instances, i)
	if len(a.instances) == 0 {
		delete(b.active, a)
	}
	b.dispatch()
}
