package store

import (
	"testing"
	"time"
)

var trimForDisk = Op{Kind: OpTrimHistory, Delta: int64(ShortDisk)}

// rewrite adds versions of about 190 KB each, in four parts.
func (w *pagesWorld) rewrite(versions int) {
	for range versions {
		w.write(0, 100, 25, true)
		w.sweep(time.Minute)
	}
}

func TestShortDiskKeepsTheLastMiBAndUndoPoints(t *testing.T) {
	w := newPagesWorld(t)
	w.rewrite(1)
	point := w.pages
	w.apply(Op{Kind: OpKeepUndoPoint})
	w.rewrite(12)
	w.apply(trimForDisk)

	d := w.stored()
	expectEqual(t, "versions kept", d.Version-d.Oldest, uint64(6))
	expectEqual(t, "differing pages", w.differing(w.db), 0)
	view(t, w.db, func(tx *Tx) {
		expectEqual(t, "reported reach", tx.Trims().ShortDisk["main"].Reach.Equal(d.OldestTime), true)
		for c := range tx.ChangesBackTo(d, 1) {
			for number, runs := range c.Diff.Pages() {
				runs.Apply(w.pages[number])
			}
		}
	})
	for number := range point {
		expectEqual(t, "page of the undo point is restored", string(w.pages[number]) == string(point[number]), true)
	}
}

func TestShortDiskSparesConfiguredHistoryAndOpenTransactions(t *testing.T) {
	w := newPagesWorld(t)
	w.rewrite(9)
	w.apply(Op{Kind: OpLimitHistory, Limits: Limits{Age: time.Hour}})
	w.apply(trimForDisk)
	expectEqual(t, "oldest version with limits", w.stored().Oldest, uint64(0))

	w.apply(Op{Kind: OpLimitHistory})
	w.write(0, 100, 25, false)
	w.apply(trimForDisk)
	expectEqual(t, "oldest version while staging", w.stored().Oldest, uint64(0))
}

func TestClassSetsTheAgeOfItsObjectsHistory(t *testing.T) {
	w := newPagesWorld(t)
	apply := func(ops ...Op) {
		update(t, w.db, func(tx *Tx) { expectEqual(t, "failure", tx.Apply(1, newCommand(w.now, ops...)).Failure, Succeeded) })
	}
	limit := func(age time.Duration) Op {
		return Op{Kind: OpLimitHistory, Bucket: ClassStore("Cart"), Limits: Limits{Age: age}}
	}
	change := resetOp(1, 1)
	change.Pages = &PageChange{Base: 1, Pages: 1, Diff: Diff{}.Append(0, objectPage(1), objectPage(2))}

	apply(limit(3*HistoryAge), resetOp(1, 1), change)
	w.expectRows(2*HistoryAge, 1, 1)
	apply(limit(time.Hour))
	w.expectRows(0, 1, 0)

	apply(Op{Kind: OpDropNamespace, Bucket: "Cart"})
	w.sweep(0)
	apply(resetOp(1, 1))
	view(t, w.db, func(tx *Tx) { expectEqual(t, "limits of a new namespace", tx.Namespaces()[0].History, Limits{}) })
}
