package pagefile_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

func TestLockOfACommandEndsWithItsNodeButNotBefore(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.guestAt("a").expect("CREATE TABLE t (n)", "")
	command := w.node("b").files.NewSession(t.Context(), w.manifest, pagedb.Options{IdleTimeout: time.Hour, Timeout: -1})
	f, err := command.Open("main")
	w.must(err)
	_, err = f.Begin(true)
	w.must(err)
	if err := w.node("a").files.Set().Open(w.primary(), "main", pagedb.Options{}).Begin(t.Context(), true); !errors.Is(err, pagedb.ErrBusy) {
		t.Fatalf("while the node is alive, a writer got %v", err)
	}
	w.silent.Store(true)
	writer := w.node("a").files.Set().Open(w.primary(), "main", pagedb.Options{LockTimeout: 30 * time.Second})
	w.must(writer.Begin(t.Context(), true))
	writer.End()
}

func TestRollbackThatCannotConfirmItsReadsFailsTheRequest(t *testing.T) {
	w := newWorld(t, "a", "b")
	g := w.guestAt("b")
	g.expect("CREATE TABLE t AS SELECT 1 AS n", "")
	_, err := g.File.Begin(true)
	w.must(errors.Join(err, g.File.Read(0, make([]byte, pagedb.PageSize))))
	w.loseReply.Store(true)
	_ = g.File.Commit() // a guest's SQLite rolls back by deleting its journal, and ignores the result
	if err := g.session.Outbound(); err == nil {
		t.Error("the request may reveal what it has read")
	}
}

func TestFailedCommitFailsTheRequestIfItHasReadALostOne(t *testing.T) {
	for _, at := range []perigee.NodeID{"a", "b"} {
		for _, lost := range []bool{false, true} {
			t.Run(fmt.Sprintf("at %s, lost %t", at, lost), func(t *testing.T) {
				w := newWorld(t, "a", "b")
				other, g := w.guestAt("a"), w.guestAt(at)
				other.expect("CREATE TABLE t (n)", "")
				stalled, result := make(chan struct{}), make(chan error, 1)
				defer close(result)
				w.nextProposal.Store(new(func() error { close(stalled); return <-result }))
				var writer sync.WaitGroup
				writer.Go(func() { _, _ = other.Run("INSERT INTO t VALUES (1)") })
				<-stalled
				g.expect("BEGIN IMMEDIATE; INSERT INTO t VALUES (2); SELECT n FROM t", "1 2")
				if lost {
					result <- replica.ErrInvalidCommand
				} else {
					w.nextProposal.Store(new(func() error { return replica.ErrInvalidCommand }))
					result <- nil
				}
				writer.Wait()
				g.expectError("COMMIT", pagedb.ErrAborted) // a program can catch this, and answer with what it has read
				if err := g.session.Outbound(); (err != nil) != lost {
					t.Errorf("the output got %v", err)
				}
			})
		}
	}
}

func TestCommandIsNotTakenForDeadWhileItWaitsForTheLock(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.guestAt("a").expect("CREATE TABLE t (n)", "")
	command := w.node("b").files.NewSession(t.Context(), w.manifest, pagedb.Options{LockTimeout: time.Minute, IdleTimeout: time.Hour, Timeout: -1})
	f, err := command.Open("main")
	w.must(err)
	_, err = f.Begin(false) // opens the stream
	w.must(errors.Join(err, f.End()))
	open := func() *pagedb.File {
		return w.node("a").files.Set().Open(w.primary(), "main", pagedb.Options{LockTimeout: time.Minute, IdleTimeout: -1})
	}
	holder, next := open(), open()
	w.must(holder.Begin(t.Context(), true))
	time.AfterFunc(pagedb.SilenceTimeout+pagedb.HeartbeatInterval/2, holder.End)
	done := make(chan error)
	time.AfterFunc(pagedb.SilenceTimeout/2, func() {
		err := next.Begin(t.Context(), true)
		next.End()
		done <- err
	})
	_, err = f.Begin(true)
	if err := errors.Join(err, f.Commit(), f.End(), <-done); err != nil {
		t.Error(err)
	}
}
