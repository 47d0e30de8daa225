package store

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// pagesWorld applies operations to one SQL database, and keeps its pages for comparison.
type pagesWorld struct {
	t     *testing.T
	db    *DB
	now   time.Time
	rand  *rand.ChaCha8
	pages [][]byte

	deletedData bool
	wrongClock  bool
}

func newPagesWorld(t *testing.T) *pagesWorld {
	return &pagesWorld{t: t, db: newDB(t), now: time.UnixMilli(1_800_000_000_000).UTC(), rand: rand.NewChaCha8([32]byte{})}
}

func (w *pagesWorld) apply(op Op) (failure Failure) {
	op.Bucket = "main"
	c := newCommand(w.now, op)
	c.SetTime(w.now, !w.wrongClock)
	expectEqual(w.t, "time in a backup", c.ProposedAt().UnixMilli(), w.now.UnixMilli())
	c, err := DecodeCommand(c.Encode())
	must(w.t, err)
	update(w.t, w.db, func(tx *Tx) { failure, w.deletedData = tx.Apply(1, c).Failure, w.deletedData || tx.DeletedData() })
	return failure
}

func (w *pagesWorld) stored() (d *Database) {
	view(w.t, w.db, func(tx *Tx) { d = tx.Database("main") })
	return d
}

// write replaces the pages from first up to end, in parts of a size. It omits the last part unless commit is set.
func (w *pagesWorld) write(first, end, part int, commit bool) {
	pages := append(w.pages[:len(w.pages):len(w.pages)], make([][]byte, max(1, end-len(w.pages)))...)[:max(end, len(w.pages))]
	change := PageChange{Pages: uint32(len(pages))}
	if d := w.stored(); d != nil {
		change.Base = d.Version
	}
	for ; first < end; first, change.Staged, change.Diff = first+part, change.Staged+1, nil {
		for n := first; n < min(first+part, end); n++ {
			before := zeroPage[:]
			if pages[n] != nil {
				before = pages[n]
			}
			pages[n] = make([]byte, PageSize)
			w.rand.Read(pages[n][:PageSize>>(n%4)]) // some pages are sparse
			change.Diff = change.Diff.Append(uint32(n), before, pages[n])
		}
		kind := OpStagePages
		if first+part >= end && !commit {
			return
		} else if first+part >= end {
			kind = OpCommitPages
		}
		expectEqual(w.t, "failure", w.apply(Op{Kind: kind, Pages: &change}), Succeeded)
	}
	w.pages = pages
}

// differing returns the number of pages in a store that are not as expected.
func (w *pagesWorld) differing(db *DB) (n int) {
	view(w.t, db, func(tx *Tx) {
		d, page := tx.Database("main"), make([]byte, PageSize)
		expectEqual(w.t, "pages", int(d.Pages), len(w.pages))
		for number, want := range w.pages {
			if tx.ReadPage(d, uint32(number), page); !bytes.Equal(page, want) {
				n++
			}
		}
	})
	return n
}

// sweep runs the sweeps that are due after some time, and returns the rows that are left.
func (w *pagesWorld) sweep(after time.Duration) (pages, changes int64) {
	w.now = w.now.Add(after)
	for due := true; due; {
		w.apply(Op{Kind: OpSweep})
		view(w.t, w.db, func(tx *Tx) {
			due = !tx.NextSweep().IsZero() && !tx.NextSweep().After(w.now)
			pages, changes = tx.queryInt("SELECT count(*) FROM pages"), tx.queryInt("SELECT count(*) FROM changes")
		})
	}
	return pages, changes
}

func (w *pagesWorld) expectRows(after time.Duration, pages, changes int64) {
	w.t.Helper()
	if p, c := w.sweep(after); p != pages || c != changes {
		w.t.Fatalf("%d pages and %d changes are stored, want %d and %d", p, c, pages, changes)
	}
}

func TestTablesOfAnExtensionAppearWithItsFirstOperation(t *testing.T) {
	w := newPagesWorld(t)
	format := func(db *DB) (version int) {
		view(t, db, func(tx *Tx) { version = int(tx.queryInt("PRAGMA user_version")) })
		return version
	}
	view(t, w.db, func(tx *Tx) { tx.Databases(); tx.Size(); tx.NextSweep() })
	w.apply(Op{Kind: OpSweep})
	expectEqual(t, "format", format(w.db), formatVersion)
	for _, step := range []func(){
		func() { w.apply(Op{Kind: OpTidyDatabase}) }, // leaves the tables empty
		func() { w.write(0, 6, 6, true) },
		func() { w.write(0, 9, 2, true) },
	} {
		step()
		copied := emptyDB(t)
		must(t, Copy(w.db, copied))
		expectEqual(t, "format", format(copied), extendedFormatVersion)
		expectEqual(t, "digest", digest(t, copied), digest(t, w.db))
	}
}

func TestChangeForAnotherStateFails(t *testing.T) {
	w := newPagesWorld(t)
	w.write(0, 4, 4, true)
	w.write(0, 4, 1, true)
	for _, op := range []Op{
		{Kind: OpCommitPages, Pages: &PageChange{Base: 1}},
		{Kind: OpCommitPages, Pages: &PageChange{Base: 2, Staged: 1}},
		{Kind: OpStagePages, Pages: &PageChange{Base: 2}}, // the overlay is in use
	} {
		expectEqual(t, "failure", w.apply(op), VersionChanged)
	}
	expectEqual(t, "wrong pages", w.differing(w.db), 0)
}

func TestSweepMergesPublishedPartsAndDeletesAbandonedOnes(t *testing.T) {
	w := newPagesWorld(t)
	w.write(0, 300, 200, true)
	w.write(0, 310, 100, true)
	w.write(5, 8, 3, true) // while the overlay is visible
	expectEqual(t, "wrong pages", w.differing(w.db), 0)
	w.expectRows(0, 310, 7)
	w.write(300, 400, 40, false)
	w.expectRows(stagedLifetime/2, 390, 9)
	expectEqual(t, "wrong pages", w.differing(w.db), 0)
	w.expectRows(stagedLifetime, 310, 7)
	w.write(300, 330, 40, true)
	expectEqual(t, "wrong pages", w.differing(w.db), 0)
}

func TestHistoryIsTrimmedByAgeAndSizeAndCanBeErased(t *testing.T) {
	w := newPagesWorld(t)
	for range 4 {
		w.write(0, 2, 2, true)
		w.now = w.now.Add(24 * time.Hour)
	}
	w.expectRows(25*24*time.Hour, 2, 4)
	w.expectRows(60*time.Hour, 2, 2)
	expectEqual(t, "oldest version", w.stored().Oldest, uint64(2))

	update(t, w.db, func(tx *Tx) { tx.exec("UPDATE databases SET history_bytes = ?", minHistoryBytes-100) })
	w.write(0, 1, 1, true)
	expectEqual(t, "oldest version", w.stored().Oldest, uint64(3))

	expectEqual(t, "erasure requested", w.deletedData, false)
	w.apply(Op{Kind: OpEraseHistory})
	w.write(0, 1, 1, true)
	w.expectRows(0, 2, 1)
	expectEqual(t, "erasure requested", w.deletedData, true)
}

func TestDroppedDatabaseIsDeletedAndErased(t *testing.T) {
	w := newPagesWorld(t)
	w.write(0, 280, 200, true)
	w.apply(Op{Kind: OpDropDatabase})
	w.pages = nil
	w.write(0, 3, 3, true) // another database with the same name
	w.expectRows(0, 3, 1)
	expectEqual(t, "erasure requested", w.deletedData, true)
	expectEqual(t, "wrong pages", w.differing(w.db), 0)
}

func TestSalvageKeepsTheReadablePages(t *testing.T) {
	w := newPagesWorld(t)
	w.write(0, 40, 40, true)
	w.db.Release()
	path := filepath.Join(w.db.Dir(), fileName)
	file, err := os.ReadFile(path)
	must(t, err)
	file[bytes.Index(file, w.pages[20][2000:2032])] ^= 1
	must(t, os.WriteFile(path, file, 0o600))
	salvaged := emptyDB(t)
	lost, err := Salvage(w.db, salvaged)
	must(t, err)
	expectEqual(t, "lost pages", lost, 1)
	expectEqual(t, "wrong pages", w.differing(salvaged), 1)
}

func FuzzAnyValidDiffCanBeApplied(f *testing.F) {
	f.Add([]byte(Diff{}.Append(3, zeroPage[:], bytes.Repeat([]byte("abcdefgh\x00\x00\x00\x00\x00\x00\x00\x00"), PageSize/16))))
	f.Add([]byte("\x00\x01\xff\x03abcdefgh\x00"))
	f.Add([]byte("\x00\x01\x80\x04abcdefgh\x00"))
	f.Add([]byte("\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x02"))
	f.Add([]byte("\x02\x00\x01\x00"))
	f.Fuzz(func(t *testing.T, diff []byte) {
		w, op := newPagesWorld(t), Op{Kind: OpCommitPages, Bucket: "main", Pages: &PageChange{Pages: 2, Diff: diff}}
		if newCommand(w.now, op).Validate() == nil {
			expectEqual(t, "failure", w.apply(op), Succeeded)
			must(t, w.db.Verify())
		}
	})
}

func TestUntrustedClockTidiesWithoutDeletingHistory(t *testing.T) {
	w := newPagesWorld(t)
	w.write(0, 6, 6, true)
	w.write(0, 6, 2, true)
	before := w.stored()
	w.now, w.wrongClock = w.now.Add(2*HistoryAge), true
	w.apply(Op{Kind: OpTidyDatabase})
	w.apply(Op{Kind: OpSweep})
	if after := w.stored(); !before.IsMerging() || after.IsMerging() || after.Oldest != before.Oldest {
		t.Errorf("the database went from %+v to %+v", before, after)
	}
	w.wrongClock = false
	w.expectRows(0, 6, 0)
}
