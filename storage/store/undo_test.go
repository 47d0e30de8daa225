package store

import (
	"bufio"
	"bytes"
	"testing"
	"time"
)

// newUndoWorld has a database of three pages, with an undo point that the history no longer reaches.
func newUndoWorld(t *testing.T) *pagesWorld {
	w := newPagesWorld(t)
	w.write(0, 3, 3, true)
	w.apply(Op{Kind: OpLimitHistory, Limits: Limits{Age: time.Hour}})
	w.apply(Op{Kind: OpKeepUndoPoint})
	for range 10 {
		w.write(0, 3, 3, true)
	}
	w.expectRows(7*24*time.Hour, 3, 0)
	expectEqual(t, "rows of the point and its pages", w.undoRows(), int64(1+3))
	return w
}

func (w *pagesWorld) undoRows() (n int64) {
	view(w.t, w.db, func(tx *Tx) {
		n = tx.queryInt("SELECT count(*) FROM undo_points") + tx.queryInt("SELECT count(*) FROM undo_pages")
	})
	return n
}

func TestUndoPointExpires(t *testing.T) {
	w := newUndoWorld(t)
	w.sweep(24 * time.Hour)
	expectEqual(t, "rows", w.undoRows(), int64(0))
	expectEqual(t, "history bytes", w.stored().HistoryBytes, int64(0))
}

func TestErasingAndDroppingDeleteUndoPoints(t *testing.T) {
	for _, kind := range []OpKind{OpEraseHistory, OpDropDatabase} {
		w := newUndoWorld(t)
		w.write(0, 3, 3, true)
		w.apply(Op{Kind: kind})
		w.sweep(0)
		expectEqual(t, "rows", w.undoRows(), int64(0))
		expectEqual(t, "erasure requested", w.deletedData, true)
	}
}

func TestHistoryCanBeLongerThanTheDefault(t *testing.T) {
	w := newPagesWorld(t)
	w.write(0, 1, 1, true)
	w.apply(Op{Kind: OpLimitHistory, Limits: Limits{Age: 3 * HistoryAge}})
	w.expectRows(2*HistoryAge, 1, 1)
	w.expectRows(2*HistoryAge, 1, 0)
}

func TestSnapshotHasUndoPointsAndTheirFormat(t *testing.T) {
	w := newUndoWorld(t)
	var snapshot bytes.Buffer
	view(t, w.db, func(tx *Tx) { must(t, tx.WriteSnapshot(&snapshot)) })
	w.db = emptyDB(t)
	must(t, w.db.ReadSnapshot(bufio.NewReader(&snapshot)))
	expectEqual(t, "rows", w.undoRows(), int64(1+3))
	update(t, w.db, func(tx *Tx) {
		tx.use(Blobs)
		expectEqual(t, "format", tx.queryInt("PRAGMA user_version"), int64(undoFormatVersion))
		expectEqual(t, "age", tx.Databases()[0].History.Age, time.Hour)
	})
}
