package sqldb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// gated returns a request whose output waits for its Scope, as in the runtime.
func (w *world) gated(on perigee.NodeID) *request {
	r := w.request(on)
	r.Gated = true
	return r
}

// stallCommit leaves an insert of 1 unreplicated, until the function is called with the error of its proposal, or nil.
func (w *world) stallCommit() (resume func(error)) {
	stalled, result := make(chan struct{}), make(chan error, 1)
	stall := func() error {
		close(stalled)
		return <-result
	}
	w.nextProposal.Store(&stall)
	var writer sync.WaitGroup
	writer.Go(func() { w.request("fra").run("INSERT INTO t VALUES (1)") })
	<-stalled
	var once sync.Once
	resume = func(err error) {
		once.Do(func() { result <- err })
		writer.Wait()
	}
	w.t.Cleanup(func() { resume(nil) })
	return resume
}

func (r *request) expectOutputHeld() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, 20*time.Millisecond)
	defer cancel()
	if err := r.AwaitOutput(ctx); err != context.DeadlineExceeded {
		r.t.Errorf("the output did not wait: %v", err)
	}
}

func TestTransactionsQueueBehindOneUnconfirmedCommit(t *testing.T) {
	w := newWorld(t, "fra", "ams", "par")
	w.AwaitMajority("shop")
	resume := w.stallCommit()
	var commits sync.WaitGroup
	for i, node := range []perigee.NodeID{"fra", "ams", "fra", "par"} {
		r := w.gated(node)
		r.expect("BEGIN", "[]")
		r.expect("SELECT n FROM t", fmt.Sprintf("[[%d]]", i+1))
		r.expect("UPDATE t SET n = n + 1", "[]")
		r.expectOutputHeld()
		commits.Go(func() {
			r.expect("COMMIT", "[]")
			if r.HoldsOutput() {
				t.Error("the commit has not opened the gate")
			}
		})
	}
	resume(nil)
	commits.Wait()
	w.request("ams").expect("SELECT n FROM t", "[[5]]")
}

func TestOutputDuringATransactionWaitsForItsReads(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	resume := w.stallCommit()
	r := w.gated("ams")
	r.expect("BEGIN; SELECT n FROM t", "[[1]]")
	r.expectOutputHeld()
	resume(nil)
	if err := r.AwaitOutput(r.ctx); err != nil {
		t.Fatal(err)
	}
	r.expect("UPDATE t SET n = 2", "[]")
	if r.HoldsOutput() {
		t.Error("the transaction has to be confirmed twice")
	}
	r.expect("COMMIT", "[]")
}

func TestReadOfALostCommitNeverLeaves(t *testing.T) {
	for _, end := range []string{"ROLLBACK", "COMMIT", "SELECT 1", "close"} {
		t.Run(end, func(t *testing.T) {
			w := newWorld(t, "fra")
			resume := w.stallCommit()
			r := w.gated("fra")
			r.expect("BEGIN; SELECT n FROM t", "[[1]]")
			resume(replica.ErrInvalidCommand)
			if end == "close" {
				r.post(`{"close": true}`)
			} else {
				r.run(end)
			}
			w.request("fra").expect("INSERT INTO t VALUES (2)", "[]") // it gets the number of the lost version
			if err := r.AwaitOutput(r.ctx); !strings.Contains(fmt.Sprint(err), "withheld") {
				t.Errorf("the output got %v", err)
			}
			if got, _ := r.run("INSERT INTO t VALUES (3)", `"connection": "other"`); !strings.Contains(got, "withheld") {
				t.Errorf("another connection could store the value: %s", got)
			}
			w.request("fra").expect("SELECT n FROM t", "[[2]]")
		})
	}
}

func TestDeposedPrimaryConfirmsNoRead(t *testing.T) {
	w := newWorld(t, "fra", "ams", "par")
	w.AwaitMajority("shop")
	g := w.nodes["fra"].cfg.Groups.ReplicaOf(w.View(), "shop")
	f := w.nodes["fra"].cfg.Files.Open(g, "main", pagedb.Options{})
	if err := f.Begin(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	reading := f.Reading()
	f.End()
	if err := w.nodes["fra"].state.Groups.Move(t.Context(), group.KeyNamed("shop"), "ams"); err != nil {
		t.Fatal(err)
	}
	conn := w.nodes["fra"].Connect("shop", "main")
	if err := conn.verify(reading, nil); err != nil {
		t.Errorf("a version that is still the latest: %v", err)
	}
	w.request("ams").expect("INSERT INTO t VALUES (1)", "[]")
	if err := conn.verify(reading, nil); err != pagedb.ErrReadingLost {
		t.Errorf("a version that may have been outdated: %v", err)
	}
}

func TestGuestThatKnowsItsTransactionIsLostCanStartAgain(t *testing.T) {
	w := newWorld(t, "fra", "ams", "par")
	w.AwaitMajority("shop")
	r := w.gated("ams")
	r.expect("BEGIN; SELECT count(*) FROM t", "[[0]]")
	w.nodes["fra"].Close()
	r.expect("COMMIT", sqlapi.TransactionLost)
	if r.HoldsOutput() {
		t.Error("the guest cannot report the error")
	}
	r.expect("BEGIN; INSERT INTO t VALUES (1); COMMIT", "[]")
}

func TestLockEndsWithItsNodeButNotBefore(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	shell := w.nodes["ams"].Connect("shop", "main")
	defer shell.Close()
	if resp := shell.Run(t.Context(), &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: "BEGIN; INSERT INTO t VALUES (1)"}}}); resp.Error != nil {
		t.Fatal(resp.Error)
	}
	w.request("fra").expect("INSERT INTO t VALUES (2)", "SQLITE_BUSY")
	silence := func(r *http.Request) bool { return strings.HasPrefix(r.URL.Path, "/sql/") }
	w.drop.Store(&silence)
	poll.NoError(t, adminIdleTimeout/2, "a write", func() error {
		if got, _ := w.request("fra").run("INSERT INTO t VALUES (2)"); got != "[]" {
			return fmt.Errorf("%s", got)
		}
		return nil
	})
	w.request("fra").expect("SELECT n FROM t", "[[2]]")
}

func TestIdleSessionIsNotTakenForADeadNode(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	idle, other := w.request("ams"), w.request("fra")
	idle.expect("CREATE TEMP TABLE cart (n); INSERT INTO cart VALUES (1)", "[]")
	time.Sleep(pagedb.SilenceTimeout) // it sends no heartbeats meanwhile
	idle.expect("BEGIN; INSERT INTO t SELECT n FROM cart", "[]")
	var waiter sync.WaitGroup
	waiter.Go(func() { other.run("INSERT INTO t VALUES (2)") })
	time.Sleep(pagedb.HeartbeatInterval / 2) // the waiter checks the lock before the first heartbeat
	idle.expect("COMMIT", "[]")
	waiter.Wait()
}

func TestWriterOutwaitsTransactionsThatRunOverTheNetwork(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	remote := w.request("ams")
	remote.expect("BEGIN", "[]")
	var patient sync.WaitGroup
	patient.Go(func() { w.request("fra").expect("INSERT INTO t VALUES (1)", "[]") })
	for began := time.Now(); time.Since(began) < pagedb.DefaultLockTimeout+time.Second; time.Sleep(250 * time.Millisecond) {
		remote.expect("SELECT n FROM t", "[]")
	}
	remote.expect("COMMIT", "[]")
	patient.Wait()
}

// Each line is a connection and its statement. None of them has to wait for a lock.
const deferredScript = `a BEGIN DEFERRED
b INSERT INTO t VALUES (1)
a SELECT count(*) FROM t
b INSERT INTO t VALUES (2)
a SAVEPOINT s
a SELECT count(*) FROM t
a INSERT INTO t VALUES (3)
a RELEASE s
a SELECT count(*) FROM t
a BEGIN
a COMMIT; SELECT count(*) FROM t
a BEGIN DEFERRED TRANSACTION; SELECT count(*) FROM t
b BEGIN IMMEDIATE; INSERT INTO t VALUES (4)
a SELECT count(*) FROM t
a INSERT INTO t VALUES (5)
b ROLLBACK
a INSERT INTO t VALUES (5)
b SELECT count(*) FROM t
a COMMIT
a BEGIN DEFERRED
b CREATE TABLE u AS SELECT 6 AS n
a INSERT INTO t SELECT n FROM u
a SAVEPOINT s; DELETE FROM t; ROLLBACK TO s
a COMMIT
a BEGIN DEFERRED; SELECT count(*) FROM t
b DROP TABLE u; DELETE FROM t WHERE n = 1
a SELECT n FROM u
a ROLLBACK
a SELECT n FROM u
a BEGIN DEFERRED; SELECT count(*) FROM t; INSERT INTO t VALUES (7); COMMIT
a BEGIN DEFERRED
a COMMIT
b SELECT sum(n) FROM t`

// runOnFile returns the value of a script's last statement or its error, and whether a transaction is open.
func runOnFile(c *sqlite3.Conn, script string) (result string, open bool) {
	for sql := range strings.SplitSeq(script, ";") {
		stmt, _, err := c.Prepare(sql)
		if result = "[]"; err == nil {
			for stmt.Step() {
				result = fmt.Sprintf("[[%d]]", stmt.ColumnInt(0))
			}
			err = cmp.Or(stmt.Err(), stmt.Close())
		}
		if err != nil {
			code := sqlite3.ERROR.ExtendedCode()
			errors.As(err, &code)
			return fmt.Sprint("error ", int(code)), !c.GetAutocommit()
		}
	}
	return result, !c.GetAutocommit()
}

func TestDeferredTransactionsBehaveAsOnAFileInWALMode(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	path, files := filepath.Join(t.TempDir(), "reference.db"), map[string]*sqlite3.Conn{}
	for _, name := range []string{"a", "b"} {
		c, err := sqlite3.Open(path)
		if err == nil {
			defer c.Close()
			err = c.Exec("PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF; CREATE TABLE IF NOT EXISTS t(n UNIQUE)")
		}
		if files[name] = c; err != nil {
			t.Fatal(err)
		}
	}
	requests := map[string]*request{"a": w.request("ams"), "b": w.request("fra")}
	for line := range strings.SplitSeq(deferredScript, "\n") {
		name, sql, _ := strings.Cut(line, " ")
		want, open := runOnFile(files[name], sql)
		got, resp := requests[name].run(sql)
		if resp.Error != nil {
			got = fmt.Sprint("error ", resp.Error.ExtendedCode)
		}
		if got != want || resp.Transaction != open {
			t.Errorf("%s = %s, transaction %t; SQLite has %s, %t", line, got, resp.Transaction, want, open)
		}
	}
}

func TestOnlyAnExplicitDeferredTransactionIsASnapshot(t *testing.T) {
	w := newWorld(t, "fra")
	for _, tt := range []struct {
		sql      string
		snapshot bool
	}{{"BEGIN DEFERRED", true}, {"BEGIN", false}, {"SAVEPOINT s", false}} {
		r := w.request("fra")
		if resp := r.expect(tt.sql+"; SELECT count(*) FROM t", "[[0]]"); resp.Snapshot != tt.snapshot {
			t.Errorf("%s: %+v", tt.sql, resp)
		}
		r.post(`{"atomic": true, "statements": [{"sql": "INSERT INTO t VALUES (1)"}, {"sql": "INSERT INTO t VALUES (1)"}]}`)
		r.expect("SELECT count(*) FROM t", "[[0]]")
		r.expect("ROLLBACK", "[]")
	}
}

func TestRepeatedDeferredScriptCommitsOnce(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	r := w.request("ams")
	r.expect("BEGIN DEFERRED; SELECT count(*) FROM t", "[[0]]")
	r.expect("INSERT INTO t VALUES (random())", "[]")
	w.loseResponse.Store(true)
	r.expect("COMMIT", "[]")
	w.loseResponse.Store(true)
	r.expect("BEGIN DEFERRED; SELECT count(*) FROM t; INSERT INTO t VALUES (random()); COMMIT", sqlapi.UnknownOutcome)
	r.expect("SELECT count(*) FROM t", "[[2]]")
}
