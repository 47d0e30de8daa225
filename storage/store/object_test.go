package store

import (
	"bytes"
	"crypto/sha256"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func objectPage(number int) []byte {
	sum := sha256.Sum256([]byte{byte(number)})
	return bytes.Repeat(sum[:], PageSize/len(sum))
}

// resetOp gives an object one page, or none.
func resetOp(number int, pages uint32) Op {
	change := &PageChange{Reset: true, Pages: pages}
	if pages > 0 {
		change.Diff = change.Diff.Append(0, zeroPage[:], objectPage(number))
	}
	return Op{Kind: OpCommitPages, Bucket: ObjectDatabase("Cart", ObjectID{byte(number)}), Pages: change}
}

func applyObjectOps(t *testing.T, db *DB, ops ...Op) (failure Failure) {
	c, err := DecodeCommand(newCommand(time.Now(), ops...).Encode())
	must(t, err)
	update(t, db, func(tx *Tx) {
		failure = tx.Apply(1, c).Failure
		expectEqual(t, "erasure", tx.DeletedData(), false)
	})
	return failure
}

func TestShortLivedObjectsDoNotUseUpDatabaseIDs(t *testing.T) {
	db := newDB(t)
	for i := range 20 {
		expectEqual(t, "failure", applyObjectOps(t, db, resetOp(i+1, 1), resetOp(i, 0)), Succeeded)
	}
	view(t, db, func(tx *Tx) {
		expectEqual(t, "rows", tx.queryInt("SELECT (SELECT count(*) FROM databases) + (SELECT count(*) FROM pages) + (SELECT count(*) FROM changes)"), int64(2))
		expectEqual(t, "a low ID", tx.queryInt("SELECT max(id) FROM databases") <= 3, true)
	})
}

func TestObjectsCanBeDeletedButNotCreatedAtTheLimit(t *testing.T) {
	db := newDB(t)
	applyObjectOps(t, db, resetOp(1, 1))
	update(t, db, func(tx *Tx) {
		tx.exec("UPDATE databases SET id = ? WHERE id = ?", MaxObjects, tx.CreateDatabase(Database{Name: "last"}).id)
	})
	expectEqual(t, "creation", applyObjectOps(t, db, resetOp(2, 1)), TooManyObjects)
	expectEqual(t, "deletion", applyObjectOps(t, db, resetOp(1, 0)), Succeeded)
	expectEqual(t, "creation afterwards", applyObjectOps(t, db, resetOp(2, 1)), Succeeded)
}

func TestCommitDoesNotBuildOnADeletedObject(t *testing.T) {
	op := resetOp(1, 1)
	op.Pages.Reset = false
	expectEqual(t, "failure", applyObjectOps(t, newDB(t), op), VersionChanged)
}

func TestSalvageKeepsTheReadableObjects(t *testing.T) {
	const count = 30
	db := newDB(t)
	for i := range count {
		applyObjectOps(t, db, resetOp(i, 1))
	}
	db.Release()
	path := filepath.Join(db.Dir(), fileName)
	file, err := os.ReadFile(path)
	must(t, err)
	file[bytes.Index(file, objectPage(20)[:2000])] ^= 1
	must(t, os.WriteFile(path, file, 0o600))
	salvaged := emptyDB(t)
	lost, err := Salvage(db, salvaged)
	must(t, err)
	view(t, salvaged, func(tx *Tx) {
		wrong, page := 0, make([]byte, PageSize)
		for i := range count {
			if tx.ReadPage(tx.Database(resetOp(i, 1).Bucket), 0, page); !bytes.Equal(page, objectPage(i)) {
				wrong++
			}
		}
		if losses := tx.Losses(); lost == 0 || lost > count/2 || wrong != lost || len(losses) != 1 || losses[0] != (Loss{Objects, "Cart", lost}) {
			t.Errorf("%d objects are wrong, and %d are reported as lost: %v", wrong, lost, losses)
		}
	})
}
