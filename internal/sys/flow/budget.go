// Package flow bounds the memory that connections use for data in transit. A receive window must cover the data that
// arrives in one round trip, but a reader that stalls leaves a full window in memory. Windows therefore start small,
// and grow out of a shared Budget.
//
// The package also has the small types that watch such data: a parser of HTTP/2 frames, a reader that a check can end,
// and a recorder of responses.
package flow

import (
	"sync"
	"sync/atomic"
)

// Budget is an amount of memory that connections share. It is safe for concurrent use.
type Budget struct {
	size int64
	used atomic.Int64
}

// NewBudget returns a budget of size bytes.
func NewBudget(size int64) *Budget { return &Budget{size: size} }

// Used returns the number of bytes that open accounts hold.
func (b *Budget) Used() int64 { return b.used.Load() }

// Open returns an empty account for one connection.
func (b *Budget) Open() *Account { return &Account{budget: b} }

// Account is one connection's share of a Budget. A window that was granted cannot be revoked, so the share is returned
// only by Close. It is safe for concurrent use.
type Account struct {
	budget *Budget

	mu     sync.Mutex // guards the rest
	held   int64
	closed bool
}

// Take reserves n bytes that the connection needs to make progress. It reports whether they were available.
func (a *Account) Take(n int64) bool { return a.reserve(n, a.budget.size) }

// Grow reserves n bytes that only make the connection faster. It leaves a third of the budget for Take, so that a few
// large windows cannot keep new transfers from starting.
func (a *Account) Grow(n int64) bool { return a.reserve(n, a.budget.size/3*2) }

func (a *Account) reserve(n, limit int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return false
	}
	if a.budget.used.Add(n) > limit {
		a.budget.used.Add(-n)
		return false
	}
	a.held += n
	return true
}

// Close returns the account's bytes to the budget. It is idempotent.
func (a *Account) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.budget.used.Add(-a.held)
	a.held, a.closed = 0, true
}
