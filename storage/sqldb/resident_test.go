package sqldb

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// fakeEvents plays the mailbox of a resident instance.
type fakeEvents struct{ several, finished, held atomic.Bool }

func (e *fakeEvents) Finished() bool { return e.finished.Load() }
func (e *fakeEvents) Release()       { e.held.Store(false) }

func (e *fakeEvents) isolate() scope.Isolation {
	if e.several.Load() {
		return nil
	}
	e.held.Store(true)
	return e
}

func TestUnattributedTransactionRunsAloneOrFails(t *testing.T) {
	r, events := newWorld(t, "fra").request("fra"), &fakeEvents{}
	r.Isolate = events.isolate
	for _, step := range []struct {
		sql  string
		held bool
	}{{"BEGIN", true}, {"INSERT INTO t VALUES (1)", true}, {"COMMIT", false}, {"SAVEPOINT a", true}, {"ROLLBACK", false}} {
		r.expect(step.sql, "[]")
		if events.held.Load() != step.held {
			t.Errorf("after %s, other events wait: %t", step.sql, !step.held)
		}
	}

	events.several.Store(true)
	r.expect("BEGIN", sqlapi.Unavailable)
	r.expect("BEGIN; INSERT INTO t VALUES (2); COMMIT", "[]")
	r.expect("BEGIN; COMMIT; BEGIN; INSERT INTO t VALUES (-1)", sqlapi.TransactionLost)
	r.expect("BEGIN; INSERT INTO t VALUES (3)", "[]", `"connection": "own"`)
	r.expect("COMMIT", "[]", `"connection": "own"`)

	events.several.Store(false)
	r.expect("BEGIN; INSERT INTO t VALUES (-2)", "[]")
	events.finished.Store(true)
	poll.Until(t, "the end of the abandoned transaction", func() bool { return !events.held.Load() })
	r.expect("INSERT INTO t VALUES (4)", "[]")
	r.request("fra").expect("SELECT n FROM t ORDER BY n", "[[1],[2],[3],[4]]")
}

func TestIsolationEndsAtTheTimeLimitAndItsErrorLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, events := &Conn{}, &fakeEvents{}
		c.turn.Lock()
		c.beginIsolation(events.isolate())
		c.turn.Unlock()
		time.Sleep(time.Second)
		for i, want := range []struct{ held, lost bool }{{true, false}, {false, true}, {false, false}} {
			c.turn.Lock()
			if events.held.Load() != want.held || c.lost != want.lost {
				t.Errorf("period %d: held %t, lost %t", i, events.held.Load(), c.lost)
			}
			c.turn.Unlock()
			time.Sleep(guestTimeout)
		}
	})
}

func TestGuestNeverRunsOutOfConnectionNames(t *testing.T) {
	r := newWorld(t, "fra").request("fra")
	const open = `"connection": "open"`
	r.expect("PRAGMA foreign_keys = OFF", "[]")
	r.expect("BEGIN; INSERT INTO t VALUES (1)", "[]", open)
	for i := range 2 * maxGuestConnections {
		c := r.transport.connection(r.ctx, target{}, fmt.Sprint(i))
		if c == nil || len(c.guest.connections) > maxGuestConnections {
			t.Fatalf("connection %d was refused, or exceeds the limit", i)
		}
		c.leave()
	}
	r.expect("PRAGMA foreign_keys", "[[0]]")
	r.expect("SELECT n FROM t", "[[1]]", open)
	if got, _ := r.post(`{"close": true, ` + open + `}`); got != "[]" {
		t.Errorf("close: %s", got)
	}
	r.expect("INSERT INTO t VALUES (2)", sqlapi.TransactionLost, open, `"transaction": true`)
	r.expect("INSERT INTO t VALUES (1)", "[]")
}

func TestStatementOnCachedPagesFailsAfterTheTimeLimit(t *testing.T) {
	w := newWorld(t, "fra")
	r, s := w.request("fra"), w.nodes["fra"]
	r.expect("BEGIN; INSERT INTO t VALUES (1)", "[]")
	var file *pagedb.File
	s.mu.Lock()
	for _, ses := range s.held {
		file = ses.file
	}
	s.mu.Unlock()
	file.SetOptions(pagedb.Options{Timeout: time.Nanosecond})
	poll.Until(t, "the time limit", file.TimedOut)
	r.expect("INSERT INTO t VALUES (2)", sqlapi.TransactionLost)
}
