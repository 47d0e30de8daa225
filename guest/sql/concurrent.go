package sql

import (
	"context"
	"runtime"
	"strings"
	"sync"
	"time"
)

// writerPlaces limits the calls that may wait for the write lock. If they took all 16 of the instance's outbound requests, the
// transaction that has the lock could not finish.
var writerPlaces = make(chan struct{}, 12)

// awaitPlace waits until a query may be sent.
func (c *conn) awaitPlace(ctx context.Context, query string) (release func(), err error) {
	if !c.mayWaitForLock(strings.TrimSpace(query)) {
		return func() {}, nil
	}
	release = func() { <-writerPlaces }
	select {
	case writerPlaces <- struct{}{}:
		return release, nil
	default: // The first call of Done on a request's context starts a goroutine.
	}
	select {
	case writerPlaces <- struct{}{}:
		return release, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

const beginDeferred = "BEGIN DEFERRED"

func (c *conn) mayWaitForLock(query string) bool {
	is := func(verb string) bool { return len(query) >= len(verb) && strings.EqualFold(query[:len(verb)], verb) }
	if c.inTransaction {
		return c.inSnapshot && !is("SELECT") && !is("COMMIT") && !is("ROLLBACK")
	}
	return !is("SELECT") && !is(beginDeferred)
}

// After db.Exec("BEGIN"), database/sql returns the connection to its pool, where another request of a resident instance would
// join the transaction. The driver therefore parks it, until the goroutine that began it sends its next statement.
var parked struct {
	sync.Mutex
	transactions map[transactionOwner]parkedTransaction
}

// parkedLifetime is far longer than the node lets a transaction last.
const parkedLifetime = 10 * time.Minute

type transactionOwner struct{ database, goroutine string }

type parkedTransaction struct {
	name     string
	snapshot bool
	pragmas  map[string]int
	since    time.Time
}

// noteOwner is called after a query of the program, which may have begun a transaction.
func (c *conn) noteOwner(wasOpen bool) {
	if c.inTransaction && !wasOpen && isResident() {
		c.owner = currentGoroutine()
	}
}

// park takes an open transaction off a connection that returns to the pool.
func (c *conn) park() {
	owner := transactionOwner{c.database, c.owner}
	c.owner = ""
	if !c.inTransaction || owner.goroutine == "" {
		return
	}
	parked.Lock()
	defer parked.Unlock()
	if parked.transactions == nil {
		parked.transactions = map[transactionOwner]parkedTransaction{}
	}
	parked.transactions[owner] = parkedTransaction{c.name, c.inSnapshot, c.pragmas, time.Now()}
	c.name, c.inTransaction = newConnectionName(), false
}

// unpark continues the calling goroutine's transaction, if it has one.
func (c *conn) unpark() {
	parked.Lock()
	defer parked.Unlock()
	if c.inTransaction || len(parked.transactions) == 0 {
		return
	}
	caller := transactionOwner{c.database, currentGoroutine()}
	for owner, t := range parked.transactions {
		if owner == caller {
			c.name, c.pragmas, c.inTransaction, c.owner = t.name, t.pragmas, true, owner.goroutine
			c.inSnapshot = t.snapshot
		}
		if owner == caller || time.Since(t.since) > parkedLifetime {
			delete(parked.transactions, owner)
		}
	}
}

// currentGoroutine returns a text such as "goroutine 7". Methods like db.Exec have no context that could identify the request.
func currentGoroutine() string {
	var b [64]byte
	name, _, _ := strings.Cut(string(b[:runtime.Stack(b[:], false)]), " [")
	return name
}
