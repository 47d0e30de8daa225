package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const walName = fileName + "-wal"

// write commits a log entry and returns the size of the write-ahead log.
func write(t *testing.T, db *DB, index uint64, mode SyncMode) int {
	must(t, db.Update(mode, func(tx *Tx) error {
		tx.AppendLog(LogEntry{Index: index, Data: fmt.Appendf(nil, "entry %d.", index)})
		return nil
	}))
	info, err := os.Stat(filepath.Join(db.Dir(), walName))
	must(t, err)
	return int(info.Size())
}

// afterCrash opens a copy of a database's files, of which alter may change the write-ahead log. A power cut also loses
// syncedFile.
func afterCrash(t *testing.T, db *DB, powerCut bool, alter func(wal []byte) []byte) *DB {
	db.mu.Lock()
	_ = db.markUsed() // an idle database would empty its log; a closed one already has
	db.mu.Unlock()
	dir := filepath.Join(tempDir(t), "copy")
	must(t, os.CopyFS(dir, os.DirFS(db.Dir())))
	wal, err := os.ReadFile(filepath.Join(dir, walName))
	must(t, errors.Join(err, os.WriteFile(filepath.Join(dir, walName), alter(wal), 0o600)))
	if powerCut {
		must(t, os.Remove(filepath.Join(dir, syncedFile)))
	}
	copied := Open(dir)
	t.Cleanup(copied.Close)
	return copied
}

func flipAt(offset int) func([]byte) []byte {
	return func(wal []byte) []byte { wal[offset] ^= 1; return wal }
}

func countEntries(db *DB) (n int, err error) {
	err = db.View(func(tx *Tx) error { n = len(tx.ReadLog(0, 1<<20, 1<<30)); return nil })
	return n, err
}

func TestDamageToSyncedCommitsIsDetected(t *testing.T) {
	db, synced := newDB(t), 0
	db.Release()
	for i := range uint64(5) {
		synced = write(t, db, i, Sync)
	}
	check := func(name string, powerCut bool, alter func([]byte) []byte) {
		copied := afterCrash(t, db, powerCut, alter)
		for range 2 { // the first attempt must not erase the evidence
			if n, err := countEntries(copied); !errors.Is(err, ErrDamaged) {
				t.Errorf("%s: %d entries, %v; want ErrDamaged", name, n, err)
			}
			copied.Close()
			copied = Open(copied.Dir())
		}
	}
	check("last commit", false, flipAt(synced-1))
	check("truncated", false, func(wal []byte) []byte { return wal[:synced-frameBytes] })
	check("emptied", false, func([]byte) []byte { return nil })
	deleted := afterCrash(t, db, false, func(wal []byte) []byte { return wal })
	must(t, os.Remove(filepath.Join(deleted.Dir(), walName)))
	if n, err := countEntries(deleted); !errors.Is(err, ErrDamaged) {
		t.Errorf("deleted: %d entries, %v; want ErrDamaged", n, err)
	}
	write(t, db, 5, NoSync)
	// Each field of the header and of a frame's header, and pages of the first and the last synced commit.
	for _, offset := range []int{0, 3, 7, 10, 15, 16, 20, 24, 31, 35, 39, 40, 44, 48, 55, 100, synced - 1} {
		check(fmt.Sprint("offset ", offset), true, flipAt(offset))
	}
}

func TestPowerCutIsNotReportedAsCorruption(t *testing.T) {
	db := newDB(t)
	synced := write(t, db, 0, Sync)
	for i := range uint64(5) {
		write(t, db, 1+i, NoSync)
	}
	rng := rand.New(rand.NewPCG(1, 0))
	for i := range 30 {
		copied := afterCrash(t, db, i%2 == 0, func(wal []byte) []byte {
			lost := synced + rng.IntN(len(wal)-synced)
			clear(wal[lost:min(lost+512, len(wal))]) // whole commits may follow the lost sector
			return wal
		})
		if n, err := countEntries(copied); err != nil || n == 0 {
			t.Fatalf("%d entries, %v", n, err)
		}
		write(t, copied, 100, Sync) // leaves frames of the lost commits behind its own
		if _, err := countEntries(afterCrash(t, copied, false, func(wal []byte) []byte { return wal })); err != nil {
			t.Fatalf("after a second crash: %v", err)
		}
	}
}

// The database file may be ahead of the last durable commit, so a shorter log would mix old pages with new ones.
func TestDamageToCheckpointedCommitIsDetected(t *testing.T) {
	db := newDB(t)
	write(t, db, 0, Sync)
	size := write(t, db, 1, NoSync)
	must(t, db.writer.sqlite.Exec("PRAGMA wal_checkpoint(PASSIVE)"))
	if _, err := countEntries(afterCrash(t, db, false, flipAt(size-1))); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

func TestCorruptWALOfOpenDatabaseIsReportedAndNotCheckpointed(t *testing.T) {
	for _, read := range []bool{true, false} {
		db := newDB(t)
		write(t, db, 0, Sync)
		path := filepath.Join(db.Dir(), walName)
		wal, err := os.ReadFile(path)
		must(t, errors.Join(err, os.WriteFile(path, []byte(strings.ReplaceAll(string(wal), "entry 0.", "entry 1.")), 0o600)))
		if !read {
			db.Release()
		}
		if n, err := countEntries(db); !errors.Is(err, ErrDamaged) {
			t.Errorf("read %v: %d entries, %v; want ErrDamaged", read, n, err)
		}
		if err := db.Update(Sync, func(*Tx) error { return nil }); !errors.Is(err, ErrDamaged) {
			t.Errorf("read %v: Update = %v, want ErrDamaged", read, err)
		}
	}
}

// A transaction that outgrows the cache overwrites its own frames, and SQLite then rewrites their headers alone.
func TestUnsyncedTransactionLargerThanCacheSurvivesCrashOfProcess(t *testing.T) {
	const entries = 200
	db := newDB(t)
	must(t, db.Update(NoSync, func(tx *Tx) error {
		tx.exec("PRAGMA cache_size = 10")
		for range 2 {
			tx.DeleteLog(0, entries)
			for i := range uint64(entries) {
				tx.AppendLog(LogEntry{Index: i, Data: make([]byte, pageBytes/2)})
			}
		}
		return nil
	}))
	if n, err := countEntries(afterCrash(t, db, false, func(wal []byte) []byte { return wal })); n != entries || err != nil {
		t.Errorf("%d entries, %v; want %d", n, err, entries)
	}
}
