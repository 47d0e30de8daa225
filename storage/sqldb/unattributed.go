package sqldb

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	// abandonedAfter is how long a transaction may be idle once its event is over. platform/d1-connection.ts has the same value.
	abandonedAfter = time.Second
	// isolationCheckInterval is how often an isolated transaction is checked for that.
	isolationCheckInterval = 100 * time.Millisecond
)

// isolatedTransaction is a transaction during which a resident instance starts no other event.
type isolatedTransaction struct {
	scope.Isolation
	began time.Time
	timer *time.Timer
}

// runUnattributed is runAlone for the unnamed connection of a resident instance, whose statements may come from any event.
// The D1 binding of release 0.4 uses no other. A transaction can begin only while one event is running, and further events
// wait until the client has ended it.
func (c *Conn) runUnattributed(ctx context.Context, request *sqlapi.Request, traits sqlapi.Traits, body []byte) *reply {
	mayBegin := traits.Controls && traits.Writes
	continuesTransaction := c.inTransaction || (c.lost && traits.Verb != "BEGIN")
	if mayBegin && !continuesTransaction {
		isolation := c.isolate()
		if isolation != nil {
			c.beginIsolation(isolation)
		} else if !traits.Commits || c.lost { // a script that ends its own transaction needs no isolation
			return failure(errSeveralEvents())
		}
	}

	r := c.runAlone(ctx, request, traits, body)
	switch {
	case c.inTransaction && c.isolated == nil:
		c.release()
		e := errSeveralEvents()
		e.Reason = sqlapi.TransactionLost
		return failure(e)
	case !c.inTransaction && !c.lost:
		c.endIsolation()
	}
	return r
}

func errSeveralEvents() *sqlapi.Error {
	return sqlapi.Errorf(sqlapi.CodeBusy, sqlapi.Unavailable, "database is locked: a transaction cannot stay open on a connection that several running "+
		"requests share; use batch(), or deploy the function again with this release (docs/data/sql.md, \"Concurrent requests in one instance\")")
}

func (c *Conn) beginIsolation(isolation scope.Isolation) {
	c.endIsolation()
	t := &isolatedTransaction{Isolation: isolation, began: time.Now()}
	c.isolated = t
	t.timer = time.AfterFunc(isolationCheckInterval, func() { c.checkIsolation(t) })
}

// checkIsolation rolls back a transaction that its event has abandoned, or that has reached its time limit.
func (c *Conn) checkIsolation(t *isolatedTransaction) {
	c.turn.Lock()
	defer c.turn.Unlock()
	if c.isolated != t {
		return
	}
	switch age := time.Since(t.began); {
	case t.Finished() && (time.Since(c.usedAt) >= abandonedAfter || age >= guestTimeout), age >= 2*guestTimeout:
		c.release()
		c.lost = false
		c.endIsolation()
		return
	case age >= guestTimeout: // The event may still send statements, which must fail instead of committing alone.
		c.release()
		c.lost = true
		t.Release()
	}
	t.timer.Reset(isolationCheckInterval)
}

func (c *Conn) endIsolation() {
	if t := c.isolated; t != nil {
		t.timer.Stop()
		t.Release()
		c.isolated = nil
	}
}
