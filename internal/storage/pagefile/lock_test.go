package pagefile_test

import (
	"errors"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/storage/pagedb"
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
