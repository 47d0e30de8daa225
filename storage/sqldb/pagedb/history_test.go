package pagedb_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

func (w *world) restore(p pagedb.Point) (before pagedb.Bookmark) {
	w.t.Helper()
	before, _, err := w.file().Restore(w.t.Context(), p)
	w.must(err)
	return before
}

func TestRestoreReachesEveryVersionAndCanBeUndone(t *testing.T) {
	simulate(t, func(w *world) {
		const state = "SELECT group_concat(name) FROM sqlite_schema; PRAGMA integrity_check"
		c, start := w.connect(), time.Now()
		var bookmarks []pagedb.Bookmark
		steps := []struct{ sql, want string }{
			{"SELECT count(*) FROM sqlite_schema", " ok"},
			{"CREATE TABLE a AS SELECT randomblob(1500000) AS b", "a ok"},
			{"BEGIN; UPDATE a SET b = randomblob(1500000); CREATE TABLE b (n); COMMIT", "a,b ok"},
			{"DROP TABLE a; VACUUM", "b ok"},
			{"CREATE TABLE c AS SELECT randomblob(30000)", "b,c ok"},
		}
		for _, step := range steps {
			_, err := c.try(step.sql)
			w.must(err)
			bookmarks = append(bookmarks, c.file.Bookmark())
			time.Sleep(time.Hour)
		}
		latest := w.restore(pagedb.Point{Time: start.Add(150 * time.Minute)})
		c.expect(state, steps[2].want)
		for i, step := range steps {
			w.restore(pagedb.Point{Bookmark: bookmarks[i]})
			c.expect(state, step.want)
		}
		w.restore(pagedb.Point{Bookmark: bookmarks[0]})
		w.restore(pagedb.Point{Bookmark: latest})
		c.expect(state, steps[4].want)

		for _, p := range []pagedb.Point{{Time: start.Add(-time.Second)}, {Bookmark: pagedb.Bookmark{Version: 1000}}, {Bookmark: pagedb.Bookmark{Number: 7, Version: 1}}} {
			_, _, err := w.file().Restore(w.t.Context(), p)
			w.expectError(err, pagedb.ErrNoHistory)
		}
		w.must(w.file().EraseHistory(w.t.Context()))
		_, err := w.file().Resolve(w.t.Context(), pagedb.Point{Bookmark: latest})
		w.expectError(err, pagedb.ErrNoHistory)
	})
}

// onFile runs statements on an ordinary file, and returns the first value of the last one.
func (w *world) onFile(path, sql, query string) string {
	c, err := sqlite3.Open(path)
	w.must(err)
	defer c.Close()
	w.must(c.Exec(sql))
	s, _, err := c.Prepare(query)
	w.must(err)
	defer s.Close()
	s.Step()
	w.must(s.Err())
	return s.ColumnText(0)
}

func TestOrdinaryFilesAreImportedAndExported(t *testing.T) {
	simulate(t, func(w *world) {
		path, c := filepath.Join(w.dir, "file.db"), w.connect()
		w.onFile(path, "PRAGMA journal_mode = WAL; CREATE TABLE t (n, b); INSERT INTO t VALUES (1, randomblob(20000))", "SELECT 1")
		file, err := os.ReadFile(path)
		w.must(err)
		c.expect("CREATE TABLE old AS SELECT randomblob(100000)", "")
		for _, invalid := range [][]byte{[]byte("CREATE TABLE t (n);"), file[:len(file)-1], file[:len(file)-pagedb.PageSize]} {
			_, _, err := w.file().Import(w.t.Context(), bytes.NewReader(invalid))
			w.expectError(err, pagedb.ErrInvalid)
		}
		_, _, err = w.set.Open(w.group, name, pagedb.Options{MaxSize: 10000}).Import(w.t.Context(), bytes.NewReader(file))
		w.expectError(err, pagedb.ErrFull)
		before, _, err := w.file().Import(w.t.Context(), bytes.NewReader(file))
		w.must(err)
		c.expect("UPDATE t SET n = n + 1", "")

		const describe = "SELECT (SELECT * FROM pragma_integrity_check) || ' ' || name FROM sqlite_schema"
		var now, earlier bytes.Buffer
		_, err = pagedb.OpenCopy(w.group, name, pagedb.Options{}).Export(w.t.Context(), &now)
		w.must(err)
		w.must(os.WriteFile(path, now.Bytes(), 0o600))
		if got := w.onFile(path, "", describe) + " " + w.onFile(path, "", "SELECT n FROM t"); got != "ok t 2" {
			t.Errorf("the export has %q", got)
		}
		_, err = w.file().ExportAt(w.t.Context(), &earlier, pagedb.Point{Bookmark: before})
		w.must(err)
		w.must(os.WriteFile(path, earlier.Bytes(), 0o600))
		if got := w.onFile(path, "", describe); got != "ok old" {
			t.Errorf("the export from before the import has %q", got)
		}
	})
}

func TestLargeTransactionIsInvisibleUntilItsLastPart(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.connect()
		c.expect("CREATE TABLE t (n, b); INSERT INTO t VALUES (1, randomblob(1200000))", "")
		const update = "UPDATE t SET n = n + 1, b = randomblob(2500000)"
		w.beforeProposals(func(c *store.Command) error {
			if op := c.Ops[0]; op.Kind == store.OpCommitPages {
				return replica.ErrNotLeader
			}
			return nil
		})
		c.expectError(update, pagedb.ErrUnknown)
		if !w.stored().IsStaging() {
			t.Fatal("the transaction was not staged")
		}
		w.intercept.Store(nil)
		c.expect("SELECT n, length(b) FROM t; PRAGMA integrity_check", "1 1200000 ok")
		c.expect("CREATE TABLE small (n); "+update, "")
		if !w.stored().IsMerging() {
			t.Fatal("the transaction has left no overlay")
		}
		c.expect("INSERT INTO small VALUES (1); "+update+"; INSERT INTO small VALUES (randomblob(17000000))", "") // spills to the disk
		w.connect().expect("SELECT n FROM t; SELECT length(n) FROM small; PRAGMA integrity_check", "3 1 17000000 ok")
	})
}

func TestBookmarksSortAsText(t *testing.T) {
	a, b := pagedb.Bookmark{Number: 1, Version: 255}, pagedb.Bookmark{Number: 2, Version: 3}
	if parsed, err := pagedb.ParseBookmark(a.String()); err != nil || parsed != a || !a.Before(b) || b.Before(a) || a.String() >= b.String() {
		t.Errorf("%v and %v: parsed %v, %v", a, b, parsed, err)
	}
	if _, err := pagedb.ParseBookmark("1-2"); err == nil {
		t.Error("a short bookmark was accepted")
	}
}
