package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// tenantWorld writes tenants as a replica does, with each command in the log for a while.
type tenantWorld struct {
	t       *testing.T
	db      *DB
	rand    *rand.Rand
	index   uint64
	deleted bool
}

func tenantName(number int) string { return ObjectDatabase("sql:tenants", ObjectID{byte(number)}) }
func tenantMark(number int) []byte { return fmt.Appendf(nil, "<%03d>", number) }

func (w *tenantWorld) apply(op Op) (result Result) {
	w.index++
	c := newCommand(time.Now(), op)
	update(w.t, w.db, func(tx *Tx) {
		tx.AppendLog(LogEntry{Index: w.index, Data: c.Encode()})
		result = tx.Apply(w.index, c)
		w.deleted = w.deleted || tx.DeletedData()
		if w.index%16 == 0 {
			tx.DeleteLog(0, w.index-8)
		}
	})
	expectEqual(w.t, "failure", result.Failure, Succeeded)
	return result
}

// write fills a random part of a page with the tenant's mark, so that the rows have all sizes and move between pages.
func (w *tenantWorld) write(number int, pages uint32) {
	change := &PageChange{Pages: pages, Reset: true}
	target, before, after := w.rand.Uint32N(pages), make([]byte, PageSize), make([]byte, PageSize)
	view(w.t, w.db, func(tx *Tx) {
		if d := tx.Database(tenantName(number)); d != nil {
			change.Base, change.Reset = d.Version, false
			tx.ReadPage(d, target, before)
		}
	})
	copy(after[w.rand.IntN(5):], bytes.Repeat(tenantMark(number), 2+w.rand.IntN(1<<w.rand.IntN(11))))
	change.Diff = change.Diff.Append(target, before, after)
	w.apply(Op{Kind: OpCommitPages, Bucket: tenantName(number), Pages: change})
}

// erase treats the file as too large for a rewrite.
func (w *tenantWorld) erase() {
	expectEqual(w.t, "erasure requested", w.deleted, true)
	w.deleted = false
	update(w.t, w.db, func(tx *Tx) { tx.DeleteLog(0, w.index) })
	for done := false; !done; {
		var err error
		done, err = w.db.erase(0)
		must(w.t, err)
	}
}

func (w *tenantWorld) files() (contents []byte) {
	for _, suffix := range []string{"", "-wal"} {
		data, err := os.ReadFile(filepath.Join(w.db.Dir(), fileName+suffix))
		must(w.t, err)
		contents = append(contents, data...)
	}
	return contents
}

func TestErasedTenantsLeaveNoFragments(t *testing.T) {
	const tenants, perRound = 48, 8
	w := &tenantWorld{t: t, db: newDB(t), rand: rand.New(rand.NewPCG(4, 2))}
	for first := 0; first < tenants/2; first += perRound {
		for range 500 {
			w.write(first+w.rand.IntN(tenants-first), 6)
		}
		for number := first; number < first+perRound; number++ {
			w.apply(Op{Kind: OpCommitPages, Bucket: tenantName(number), Pages: &PageChange{Reset: true}})
			w.write(tenants-1, 6)
		}

		w.erase()
		for range 150 { // pages from the cache must bring nothing back
			w.write(first+perRound+w.rand.IntN(tenants-first-perRound), 6)
		}
		contents := w.files()
		for number := range tenants {
			if found, erased := bytes.Contains(contents, tenantMark(number)), number < first+perRound; found == erased {
				t.Errorf("tenant %d: erased = %v, but in the files = %v", number, erased, found)
			}
		}
		must(t, w.db.Verify())
		w.db.Release() // the next connection must find out that there are tenants
	}
}

func TestCopiesOfMovedTenantAreErased(t *testing.T) {
	w := &tenantWorld{t: t, db: newDB(t), rand: rand.New(rand.NewPCG(1, 2))}
	expectRemains := func(when string, want bool) {
		t.Helper()
		view(t, w.db, func(tx *Tx) { expectEqual(t, "remains "+when, tx.HasTenantRemains(), want) })
	}
	for range 3 * MaxDiffPages / 2 { // more rows than one operation deletes
		w.write(1, MaxDiffPages)
	}
	expectRemains("before the move", false)

	move := &OwnerOp{Peer: 1, Objects: []Owner{{Object: tenantName(1), Ticket: 1}}}
	view(t, w.db, func(tx *Tx) { move.Header = tx.CopyHeader(tenantName(1)) })
	w.apply(Op{Kind: OpSeal, Owners: move})
	expectRemains("of the sealed copy", true)

	view(t, w.db, func(tx *Tx) { move.Objects[0] = tx.Owner(tenantName(1)) })
	w.apply(Op{Kind: OpRelease, Owners: move})
	expectRemains("before the sweep", true)
	w.apply(Op{Kind: OpSweep})
	w.apply(Op{Kind: OpSweep})
	expectRemains("after the sweep", false)
	w.erase()
	expectEqual(t, "released copy in the files", bytes.Contains(w.files(), tenantMark(1)), false)

	arrival := &OwnerOp{Peer: 1, Objects: []Owner{{Object: tenantName(2)}}}
	arrival.Copy = uint64(w.apply(Op{Kind: OpBeginCopy, Owners: arrival}).Ops[0].Number)
	page := make([]byte, PageSize)
	copy(page, tenantMark(2))
	arrival.Part = &CopyPart{Pages: Diff(nil).Append(0, zeroPage[:], page)}
	w.apply(Op{Kind: OpCopyPart, Owners: arrival})
	expectRemains("of the arriving copy", true)
	w.apply(Op{Kind: OpDiscard, Owners: &OwnerOp{Copy: arrival.Copy, Objects: arrival.Objects}})
	w.erase()
	expectEqual(t, "discarded copy in the files", bytes.Contains(w.files(), tenantMark(2)), false)
}
