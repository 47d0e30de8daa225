package pagedb_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

func (w *world) apply(kind store.OpKind, limits store.Limits) {
	_, err := w.group.Propose(w.t.Context(), &store.Command{ID: store.NewRequestID(time.Now()), Ops: []store.Op{{Kind: kind, Bucket: name, Limits: limits}}})
	w.must(err)
}

func (w *world) export() ([]byte, pagedb.Bookmark) {
	var file bytes.Buffer
	b, err := w.file().Export(w.t.Context(), &file)
	w.must(err)
	return file.Bytes(), b
}

func (w *world) importWith(undo pagedb.Undo, file []byte) (pagedb.Bookmark, error) {
	before, _, err := w.set.Open(w.group, name, pagedb.Options{Undo: undo}).Import(w.t.Context(), bytes.NewReader(file))
	return before, err
}

// smallFileAndLargeDatabase leaves a database that takes several operations to replace.
func (w *world) smallFileAndLargeDatabase(c *conn) []byte {
	c.expect("CREATE TABLE t (b)", "")
	small, _ := w.export()
	c.expect("INSERT INTO t VALUES (randomblob(1200000))", "")
	return small
}

func TestImportThatExceedsTheHistoryCanBeUndone(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.connect()
		small := w.smallFileAndLargeDatabase(c)
		w.apply(store.OpLimitHistory, store.Limits{Size: 20_000})
		good := time.Now()
		time.Sleep(time.Second)
		_, err := w.importWith(pagedb.UndoAssured, small)
		w.must(err)
		w.apply(store.OpSweep, store.Limits{})
		if oldest := w.stored().Oldest; oldest != 0 {
			t.Errorf("the import has displaced the versions before %d", oldest)
		}
		for range 4 {
			c.expect("DELETE FROM t; INSERT INTO t VALUES (randomblob(20000))", "")
		}
		if !w.stored().OldestTime.After(good) {
			w.t.Fatal("the later writes have not trimmed the history")
		}
		w.restore(pagedb.Point{Time: good})
		c.expect("SELECT length(b) FROM t; PRAGMA integrity_check", "1200000 ok")
	})
}

func TestUndoPointsSurviveRandomChanges(t *testing.T) {
	simulate(t, func(w *world) {
		c, random, points := w.connect(), rand.New(rand.NewPCG(1, 2)), map[pagedb.Bookmark][]byte{}
		c.expect("CREATE TABLE t (id INTEGER PRIMARY KEY, b)", "")
		w.apply(store.OpLimitHistory, store.Limits{Size: 30_000})
		for step := range 60 {
			if step%11 == 5 {
				w.must(w.file().KeepUndoPoint(w.t.Context()))
				file, b := w.export()
				points[b] = file
			}
			switch id := random.IntN(5); {
			case step == 26 || step == 29: // in several parts, which are trimmed separately
				c.expect("REPLACE INTO t VALUES (4, randomblob(1300000))", "")
			case random.IntN(4) == 0:
				c.expect(fmt.Sprintf("DELETE FROM t WHERE id >= %d; VACUUM", id), "")
			default:
				c.expect(fmt.Sprintf("REPLACE INTO t VALUES (%d, randomblob(%d))", id, random.IntN(30_000)), "")
			}
			for b, want := range points {
				var got bytes.Buffer
				if _, err := w.file().ExportAt(w.t.Context(), &got, pagedb.Point{Bookmark: b}); err != nil || !bytes.Equal(got.Bytes(), want) {
					w.t.Fatalf("after step %d, version %d differs: %v", step, b.Version, err)
				}
			}
		}
	})
}

func TestImportWithoutRoomForItsUndoNeedsConsent(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.connect()
		small := w.smallFileAndLargeDatabase(c)
		w.must(w.file().KeepUndoPoint(w.t.Context()))
		w.room.Store(1_000_000)
		if _, err := w.importWith(pagedb.UndoAssured, small); !errors.As(err, new(pagedb.NoUndoError)) {
			w.t.Fatalf("error = %v", err)
		}
		c.expect("SELECT count(*) FROM t", "1")
		before, err := w.importWith(pagedb.UndoNever, small)
		w.must(err)
		c.expect("SELECT count(*) FROM t; PRAGMA integrity_check", "0 ok")
		_, err = w.file().Resolve(w.t.Context(), pagedb.Point{Bookmark: before})
		w.expectError(err, pagedb.ErrNoHistory)
		if size := w.stored().HistoryBytes; size > 10_000 {
			t.Errorf("the history has %d bytes", size)
		}
	})
}

func TestImportThatDoesNotFitIsRefusedAtItsStart(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.connect()
		c.expect("CREATE TABLE t (b)", "")
		for range 5 {
			c.expect("INSERT INTO t VALUES (randomblob(1000000))", "")
		}
		file, _ := w.export()

		w.room.Store(1_000_000)
		in := bytes.NewReader(file)
		_, _, err := w.set.Open(w.group, name, pagedb.Options{Undo: pagedb.UndoNever}).Import(w.t.Context(), in)
		w.expectError(err, pagedb.ErrFull)
		if read := len(file) - in.Len(); read > len(file)/10 {
			t.Errorf("%d of %d bytes were read", read, len(file))
		}

		w.room.Store(6_000_000)
		_, err = w.importWith(pagedb.UndoNever, file)
		w.must(err)
	})
}
