package pagefile_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

var longAgo = time.Now()

// nextRequestWith starts a request as a worker does. It reads locally unless since is zero. related may be nil.
func (g *guest) nextRequestWith(since time.Time, related *bookmark.Set) *guest {
	g.w.must(g.session.Close())
	g.cancel()
	ctx, cancel := context.WithCancel(bookmark.With(context.Background(), related))
	ctx = group.WithSession(scope.With(ctx, &scope.Scope{}), function, placement.StateCaller{}, false)
	group.SessionOf(ctx, function).ShareProofs("")
	m := *g.w.manifest
	m.Reads = "local"
	g.session, g.cancel = g.at.files.NewSession(ctx, &m, pagedb.Options{LockTimeout: time.Minute}), cancel
	g.session.ReadLocally(since)
	f, err := g.session.Open("main")
	g.w.must(err)
	g.File = f
	return g
}

// beginLocally starts a request whose first transaction reads the node's copy, after that has the result of a query.
func (g *guest) beginLocally(sql, want string) {
	g.w.t.Helper()
	poll.Until(g.w.t, "a local read", func() bool {
		before := g.w.replies.Load()
		got, _ := g.nextRequestWith(longAgo, nil).Run(sql)
		return got == want && g.w.replies.Load() == before
	})
}

// newLocalWorld has a primary, two voters, and the node "d", which gets a read replica.
func newLocalWorld(t *testing.T) *world {
	w := newWorld(t, "a", "b", "c")
	w.awaitMembers(3)
	w.start("d")
	w.guestAt("a").expect("CREATE TABLE t AS SELECT 1 AS n", "")
	return w
}

func TestLocalReadsSeeTheWritesOfTheirRequestAndOfItsBookmarks(t *testing.T) {
	w := newLocalWorld(t)
	writer, reader := w.guestAt("b"), w.guestAt("d")
	reader.beginLocally("SELECT n FROM t", "1")
	for i := 2; i < 20; i++ {
		related := &bookmark.Set{}
		writer.nextRequestWith(longAgo, related).expect("SELECT 1 FROM t; UPDATE t SET n = n + 1; SELECT n FROM t", fmt.Sprint("1 ", i))
		if p, _ := related.Required(bookmark.KeyOf(function)); p == bookmark.Unknown || p.Index == 0 {
			t.Fatalf("the commit has the position %v", p)
		}
		reader.nextRequestWith(longAgo, related).expect("SELECT n FROM t", fmt.Sprint(i))
	}
	reader.beginLocally("SELECT n FROM t", "19")

	forged := &bookmark.Set{}
	forged.AddText(bookmark.Received, "garbage")
	for name, begin := range map[string]func(){
		"a forged bookmark":         func() { reader.nextRequestWith(longAgo, forged) },
		"a new revision":            func() { reader.nextRequestWith(time.Now().Add(time.Hour), nil) },
		"a request that may change": func() { reader.nextRequestWith(time.Time{}, nil) },
	} {
		begin()
		before := w.replies.Load()
		reader.expect("SELECT n FROM t", "19")
		if w.replies.Load() == before {
			t.Errorf("%s: the read was local", name)
		}
	}
}

func TestLocalReaderBecomesAWriterOnlyAtTheSameVersion(t *testing.T) {
	w := newLocalWorld(t)
	other, g := w.guestAt("a"), w.guestAt("d")
	g.beginLocally("SELECT n FROM t", "1")
	// Outside a transaction, this connection reads first and takes the write lock afterwards.
	g.expect("CREATE TABLE u AS SELECT randomblob(20000) AS b FROM t; UPDATE t SET n = 2", "")
	other.expect("SELECT n FROM t; SELECT length(b) FROM u; PRAGMA integrity_check", "2 20000 ok")
	g.beginLocally("SELECT n FROM t; SELECT length(b) FROM u", "2 20000")

	_, err := g.File.Begin(false)
	w.must(err)
	before, after := make([]byte, pagedb.PageSize), make([]byte, pagedb.PageSize)
	w.must(g.File.Read(1, before))
	other.expect("UPDATE t SET n = 3", "")
	if err := g.File.Reserve(); !errors.Is(err, pagedb.ErrBusy) {
		t.Fatalf("an outdated reader got the write lock: %v", err)
	}
	other.expect("UPDATE t SET n = 4", "") // the failed attempt has kept no lock
	if err := g.File.Read(1, after); err != nil || string(before) != string(after) {
		t.Errorf("the reader has lost its snapshot: %v", err)
	}
	w.must(g.File.End())
	g.expect("UPDATE t SET n = n + 1 RETURNING n", "5")
}

func TestTransactionsWithLocalReadsLoseNoUpdateAndAreNeverBusy(t *testing.T) {
	w := newLocalWorld(t)
	var all sync.WaitGroup
	guests := []*guest{w.guestAt("a"), w.guestAt("b"), w.guestAt("d"), w.guestAt("d")}
	for _, g := range guests {
		g.beginLocally("SELECT n FROM t", "1")
	}
	for _, g := range guests {
		all.Go(func() {
			for range 10 {
				values, err := g.nextRequestWith(longAgo, nil).Run("SELECT 'n' FROM t; BEGIN; SELECT n FROM t")
				if err == nil {
					_, err = g.Run("UPDATE t SET n = 1 + " + strings.TrimPrefix(values, "n ") + "; COMMIT")
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	w.guestAt("a").expect("SELECT n FROM t", "41")
}

func TestReadsWithoutLocalReadsAreCurrentAfterAFailover(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.awaitMembers(3)
	readers := []*guest{w.guestAt("a"), w.guestAt("b"), w.guestAt("c")}
	w.guestAt("a").expect("CREATE TABLE t AS SELECT 1 AS n", "")
	for _, g := range readers {
		g.nextRequestWith(time.Time{}, nil).expect("SELECT n FROM t", "1") // fills the caches of SQLite and of the node
	}
	w.isolated.Store(true)
	writer := w.guestAt("b")
	poll.NoError(t, time.Minute, "a write after the failover", func() error {
		_, err := writer.nextRequest().Run("UPDATE t SET n = 2")
		return err
	})
	for _, g := range readers[1:] {
		g.nextRequestWith(time.Time{}, nil).expect("SELECT n FROM t", "2")
	}
	deposed := readers[0].nextRequestWith(time.Time{}, nil)
	defer time.AfterFunc(300*time.Millisecond, deposed.cancel).Stop()
	if got, err := deposed.Run("SELECT n FROM t"); err == nil {
		t.Errorf("the isolated primary has answered %q", got)
	}
	w.isolated.Store(false)
	poll.NoError(t, time.Minute, "a read at the earlier primary", func() error {
		got, err := deposed.nextRequestWith(time.Time{}, nil).Run("SELECT n FROM t")
		if err == nil && got != "2" {
			t.Fatalf("it has read %q", got)
		}
		return err
	})
}
