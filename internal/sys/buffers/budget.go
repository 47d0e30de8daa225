// Package buffers limits the memory that a node spends on the arguments and results of storage calls.
//
// Each call has a Lease, which grows before the call allocates. The size of a result is often unknown until its last row, so
// calls wait while they hold memory. One rule keeps that from deadlocking: nobody waits for their own bytes. A lease may
// grow by any amount if
//
//   - the other calls of its request,
//   - the other requests of its function, and
//   - the other functions
//
// are each within their limit. The lease that grew last can therefore always finish, and a function exceeds its share by
// one request at most. That excess does not count against other functions, so a stalled request cannot block them.
//
// Small leases come from a separate reserve while it lasts, so that they do not queue behind large ones.
//
// The package starts no goroutines.
package buffers

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// FreeBytes is the size up to which a lease is not counted, so that ordinary calls share no lock.
	FreeBytes = 64 << 10
	// maxSmallBytes is the size up to which a lease may use the reserve.
	maxSmallBytes = 1 << 20
	// minRequestBytes lets a request open 16 of the largest values of a bucket before it reads any.
	minRequestBytes = 128 << 20

	// refusalMemory is how long a refusal is reported.
	refusalMemory = time.Minute
)

// Budget is the memory for the buffers of one node. The zero value has no limit. Its methods are safe for concurrent use.
type Budget struct {
	mu        sync.Mutex // guards the fields below, the accounts, and the counts of the leases
	size      int64
	shared    int64 // the large bytes of all functions, each up to its share
	small     int64
	accounts  map[string]*account // by function; only those that hold bytes
	waiting   []*claim            // oldest lease first
	refusedAt map[string]time.Time
}

// account has the bytes of one function.
type account struct {
	small, large int64
	byRequest    map[any]int64 // large bytes
}

// claim is a wait for more bytes.
type claim struct {
	lease   *Lease
	bytes   int64
	granted chan struct{}
}

// SetSize sets the bytes for large leases, of which a function's share is half. The reserve has the same size. SetSize must
// precede the first lease.
func (b *Budget) SetSize(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.size = bytes
}

// Stats returns the bytes that are leased, and the number of calls that wait.
func (b *Budget) Stats() (bytes int64, waiting int) {
	b.mu.Lock()
	defer b.mu.Unlock()

	for _, a := range b.accounts {
		bytes += a.small + a.large
	}
	return bytes, len(b.waiting)
}

// Refused returns the functions that have had a call refused in the last minute, in alphabetical order.
func (b *Budget) Refused(now time.Time) []string {
	b.mu.Lock()
	defer b.mu.Unlock()

	maps.DeleteFunc(b.refusedAt, func(_ string, at time.Time) bool { return now.Sub(at) > refusalMemory })
	return slices.Sorted(maps.Keys(b.refusedAt))
}

func (b *Budget) share() int64 { return b.size / 2 }

// grantLocked adds bytes to a lease if they fit.
func (b *Budget) grantLocked(l *Lease, bytes int64) bool {
	if b.size == 0 || l.released.Load() {
		return true
	}

	var a account
	if held := b.accounts[l.Function]; held != nil {
		a = *held
	}
	total := l.size.Load() + bytes

	// A function gets no more of the reserve than it leaves, so there is always some for the next one.
	more := total - l.small
	fitsReserve := l.large == 0 && total <= maxSmallBytes && a.small+more <= b.size-b.small-more

	switch {
	case fitsReserve:
		b.setLocked(l, total, 0)
	case b.othersFitLocked(l, &a):
		b.setLocked(l, 0, total)
	default:
		return false
	}
	l.size.Add(bytes)
	return true
}

// othersFitLocked applies the rule in the package comment.
func (b *Budget) othersFitLocked(l *Lease, a *account) bool {
	request := a.byRequest[l.Request]
	otherCalls, otherRequests := request-l.large, a.large-request
	otherFunctions := b.shared - min(a.large, b.share())

	var margin int64
	if l.urgent.Load() {
		margin = minRequestBytes
	}
	return otherCalls <= max(b.share(), minRequestBytes)+margin && otherRequests <= b.share()+margin && otherFunctions < b.size+margin
}

// setLocked changes the bytes that are counted for a lease.
func (b *Budget) setLocked(l *Lease, small, large int64) {
	if b.accounts == nil {
		b.accounts = map[string]*account{}
	}
	a := b.accounts[l.Function]
	if a == nil {
		a = &account{byRequest: map[any]int64{}}
		b.accounts[l.Function] = a
	}

	moreSmall, moreLarge := small-l.small, large-l.large
	l.small, l.large = small, large
	b.small += moreSmall
	a.small += moreSmall
	b.shared += min(a.large+moreLarge, b.share()) - min(a.large, b.share())
	a.large += moreLarge
	a.byRequest[l.Request] += moreLarge

	if a.byRequest[l.Request] == 0 {
		delete(a.byRequest, l.Request)
	}
	if a.small+a.large == 0 {
		delete(b.accounts, l.Function)
	}
}

// enqueue adds a claim, which may be granted immediately. A lease that has waited before keeps its place.
func (b *Budget) enqueue(l *Lease, bytes int64) (c *claim, deadline time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if l.firstWait.IsZero() {
		l.firstWait = time.Now()
	}
	c = &claim{l, bytes, make(chan struct{})}
	if b.grantLocked(l, bytes) {
		close(c.granted)
		return c, deadline
	}

	place := len(b.waiting)
	for place > 0 && b.waiting[place-1].lease.firstWait.After(l.firstWait) {
		place--
	}
	b.waiting = slices.Insert(b.waiting, place, c)
	return c, l.firstWait.Add(l.patience())
}

// withdraw removes a claim, and reports false if it has been granted meanwhile.
func (b *Budget) withdraw(c *claim, refused bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	place := slices.Index(b.waiting, c)
	if place < 0 {
		return false
	}
	b.waiting = slices.Delete(b.waiting, place, place+1)

	if refused {
		if b.refusedAt == nil {
			b.refusedAt = map[string]time.Time{}
		}
		b.refusedAt[c.lease.Function] = time.Now()
	}
	return true
}

// dispatchLocked grants the claims that fit.
func (b *Budget) dispatchLocked() {
	b.waiting = slices.DeleteFunc(b.waiting, func(c *claim) bool {
		granted := b.grantLocked(c.lease, c.bytes)
		if granted {
			close(c.granted)
		}
		return granted
	})
}
