package store

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func tempDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "store") // syncing a real disk would take most of the time
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func emptyDB(t testing.TB) *DB {
	db, err := Create(filepath.Join(tempDir(t), "a b?c#d%20"))
	must(t, err)
	t.Cleanup(db.Close)
	return db
}

func newDB(t testing.TB) *DB {
	db := emptyDB(t)
	update(t, db, func(tx *Tx) { tx.SetSettings(Settings{Number: modelNumber}) })
	return db
}

func update(t testing.TB, db *DB, f func(*Tx)) {
	t.Helper()
	must(t, db.Update(NoSync, func(tx *Tx) error { f(tx); return nil }))
}

func view(t testing.TB, db *DB, f func(*Tx)) {
	t.Helper()
	must(t, db.View(func(tx *Tx) error { f(tx); return nil }))
}

func newCommand(now time.Time, ops ...Op) *Command {
	return &Command{ID: NewRequestID(now), Time: now.UnixMilli(), Ops: ops}
}

func digest(t testing.TB, db *DB) (sum [32]byte) {
	must(t, db.View(func(tx *Tx) (err error) { sum, err = tx.Digest(); return err }))
	return sum
}

func snapshot(t testing.TB, db *DB) []byte {
	var data bytes.Buffer
	must(t, db.View(func(tx *Tx) error { return tx.WriteSnapshot(&data) }))
	return data.Bytes()
}

func TestFailedTransactionsRollBack(t *testing.T) {
	db := newDB(t)
	before := digest(t, db)
	for name, test := range map[string]struct {
		f    func(*Tx) error
		want error
	}{
		"error": {func(*Tx) error { return os.ErrInvalid }, os.ErrInvalid},
		"panic": {func(*Tx) error { panic(os.ErrInvalid) }, os.ErrInvalid},
		"full disk": {func(tx *Tx) error {
			tx.exec("PRAGMA max_page_count = 1")
			tx.AppendLog(LogEntry{Index: 1, Data: make([]byte, 1<<20)})
			return nil
		}, ErrDiskFull},
	} {
		err := func() (err error) {
			defer func() {
				if cause := recover(); cause != nil {
					err = cause.(error)
				}
			}()
			return db.Update(Sync, func(tx *Tx) error { fill(tx, Bucket{Name: "b"}, 1, ""); return test.f(tx) })
		}()
		update(t, db, func(*Tx) {})
		if !errors.Is(err, test.want) || digest(t, db) != before {
			t.Errorf("%s: got %v, want %v and no change", name, err, test.want)
		}
	}
}

func TestClosedDatabaseReturnsErrClosed(t *testing.T) {
	db := newDB(t)
	db.Close()
	must(t, os.RemoveAll(db.Dir()))
	nothing := func(*Tx) error { return nil }
	for _, err := range []error{db.View(nothing), db.Update(NoSync, nothing), db.Verify()} {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	}
}

// Opening a database must need no new disk space.
func TestIdleDatabaseKeepsItsWALIndexFile(t *testing.T) {
	db := newDB(t)
	db.Release()
	if info, err := os.Stat(filepath.Join(db.Dir(), fileName+"-shm")); err != nil || info.Size() == 0 {
		t.Errorf("the index of the write-ahead log is gone or empty: %v", err)
	}
}

// The last connection to close runs a checkpoint. See vfs.go.
func TestWALIsCheckpointedWhenLastReaderCloses(t *testing.T) {
	db := newDB(t)
	reader, err := db.connect()
	must(t, err)
	update(t, db, func(tx *Tx) { fill(tx, Bucket{Name: "b"}, 1, "") })
	db.Release()
	reader.close()
	if info, err := os.Stat(filepath.Join(db.Dir(), fileName+"-wal")); err != nil || info.Size() > 0 {
		t.Fatalf("the checkpoint did not empty the write-ahead log: %v", err)
	}
	must(t, db.Verify())
}

func TestConcurrentReadsNeverSeePartialBatch(t *testing.T) {
	db := newDB(t)
	update(t, db, func(tx *Tx) { tx.CreateBucket(Bucket{Name: "b"}) })
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for range 30 {
				var err error
				switch i {
				case 0:
					err = db.Update(Sync, func(tx *Tx) error {
						tx.Apply(1, newCommand(epoch, Op{Kind: OpAdd, Bucket: "b", Key: "x", Delta: 1}, Op{Kind: OpAdd, Bucket: "b", Key: "y", Delta: 1}))
						return nil
					})
				case 1:
					db.Release()
					err = db.Verify()
				default:
					err = db.View(func(tx *Tx) error {
						if x, y := tx.Get(tx.Bucket("b"), "x"), tx.Get(tx.Bucket("b"), "y"); x != nil && !bytes.Equal(x.Value, y.Value) {
							return fmt.Errorf("read half of a batch: %s and %s", x.Value, y.Value)
						}
						return nil
					})
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

func TestDatabaseFileShrinksAfterLogEntriesAreDeleted(t *testing.T) {
	db := newDB(t)
	update(t, db, func(tx *Tx) {
		for i := range uint64(20) {
			tx.AppendLog(LogEntry{Index: i + 1, Term: 2, Data: make([]byte, 1<<20)})
		}
		for maxBytes, want := range map[uint64]int{0: 1, 3 << 20: 2, math.MaxUint64: 4} {
			expectEqual(t, "entries", len(tx.ReadLog(3, 7, maxBytes)), want)
		}
		tx.DeleteLog(0, 19)
	})
	for _, want := range []bool{true, false} {
		update(t, db, func(tx *Tx) { expectEqual(t, "more to shrink", tx.Shrink(0), want) })
	}
	db.Release()
	if info, err := os.Stat(filepath.Join(db.Dir(), fileName)); err != nil || info.Size() > 2<<20 {
		t.Errorf("the file has %d bytes after Shrink, %v", info.Size(), err)
	}
}

// TestQueriesNeverSortOrScanLargeTables checks every statement that commands and reads prepare. None may sort, or read
// a whole large table.
func TestQueriesNeverSortOrScanLargeTables(t *testing.T) {
	db, g := newDB(t), newGenerator(rand.New(rand.NewPCG(1, 0)))
	fullScan := regexp.MustCompile(`SCAN (entries|e|requests|log|counts)\b|TEMP B-TREE|AUTOMATIC|SEARCH entries .*\((bucket=\?|rowid[<>]\?)\)`)
	update(t, db, func(tx *Tx) {
		for index := range uint64(1000) {
			c := g.command()
			g.apply(c)
			if tx.Apply(index, c); index%100 == 0 {
				g.compare(t, tx)
			}
		}
		tx.ReadLog(1, 2, 0)
		tx.DeleteLog(1, 2)
		tx.entriesFrom(&Bucket{}, 0, 1)
		tx.deleteOrphanedHistory(&Bucket{})
		for sql := range tx.conn.statements {
			plan, _, err := tx.conn.sqlite.Prepare("EXPLAIN QUERY PLAN " + sql)
			must(t, err)
			for plan.Step() {
				if step := plan.ColumnText(3); fullScan.MatchString(step) {
					t.Errorf("%s\nhas the step %s", sql, step)
				}
			}
			must(t, plan.Close())
		}
	})
}

func TestTruncatedSnapshotIsRejected(t *testing.T) {
	source := newDB(t)
	update(t, source, func(tx *Tx) { fill(tx, Bucket{Name: "b"}, 1, "") })
	data, target := snapshot(t, source), emptyDB(t)
	for n := range data {
		if err := target.ReadSnapshot(bufio.NewReader(bytes.NewReader(data[:n]))); err == nil || errors.Is(err, ErrDamaged) {
			t.Fatalf("%d of %d bytes: got %v", n, len(data), err)
		}
	}
}

func FuzzReadSnapshot(f *testing.F) {
	source := newDB(f)
	update(f, source, func(tx *Tx) {
		tx.Apply(1, newCommand(epoch, Op{Kind: OpPut, Bucket: "b", Key: "q/1", Value: []byte("v"), Limits: Limits{Counted: true}}))
	})
	f.Add(snapshot(f, source))
	f.Add([]byte{5, 4, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, data []byte) {
		db := emptyDB(t)
		if db.ReadSnapshot(bufio.NewReader(bytes.NewReader(data))) != nil {
			return
		}
		must(t, db.Verify())
		view(t, db, func(tx *Tx) {
			for _, b := range tx.Buckets() {
				tx.Scan(b, Range{Limit: 10, Values: true})
			}
			tx.NextSweep()
		})
	})
}

// damageable is a closed database whose copies can be corrupted.
type damageable struct {
	file    []byte
	entries map[string]Entry // the latest ones
}

func newDamageable(t *testing.T, r *rand.Rand) damageable {
	db, d := newDB(t), damageable{entries: map[string]Entry{}}
	update(t, db, func(tx *Tx) {
		for i := range 400 {
			op := Op{Kind: pick(r, OpPut, OpPut, OpPut, OpDelete), Bucket: "b", Key: fmt.Sprint("key/", r.IntN(100)), Limits: Limits{History: 2}}
			if op.Kind == OpPut {
				op.Value = []byte(strings.Repeat(fmt.Sprint(i, " "), pick(r, 1, 50, 50, 50, 1500)))
			}
			tx.Apply(1, newCommand(epoch, op))
		}
		for _, e := range scanAll(t, tx, tx.Bucket("b"), Range{Limit: 1000, Values: true, Tombstones: true}) {
			d.entries[e.Key] = e
		}
	})
	db.Close()
	var err error
	d.file, err = os.ReadFile(filepath.Join(db.Dir(), fileName))
	must(t, err)
	return d
}

func (d damageable) flip(t *testing.T, bit int) *DB {
	file, db := bytes.Clone(d.file), Open(tempDir(t))
	file[bit/8] ^= 1 << (bit % 8)
	must(t, os.WriteFile(filepath.Join(db.Dir(), fileName), file, 0o600))
	t.Cleanup(db.Close)
	return db
}

// read returns the number of keys with a value that are missing. It fails the test if an entry is wrong.
func (d damageable) read(t *testing.T, db *DB) (missing int, err error) {
	found := map[string]*Entry{}
	if err := db.View(func(tx *Tx) error {
		for key := range d.entries {
			if b := tx.Bucket("b"); b != nil {
				found[key] = tx.Get(b, key)
			}
		}
		return nil
	}); err != nil {
		return 0, err
	}
	for key, want := range d.entries {
		if e := found[key]; e != nil {
			expectEqual(t, key, *e, want)
		} else if !want.Removed {
			missing++
		}
	}
	return missing, nil
}

func TestBitFlipsAreReportedAsDamage(t *testing.T) {
	seeds(t, 1, func(t *testing.T, r *rand.Rand) {
		d := newDamageable(t, r)
		var header, anywhere []int
		for range 50 {
			header, anywhere = append(header, r.IntN(8*100)), append(anywhere, r.IntN(8*len(d.file)))
		}
		for i, bit := range append(header, anywhere...) {
			t.Run(fmt.Sprintf("byte %d bit %d", bit/8, bit%8), func(t *testing.T) {
				db := d.flip(t, bit)
				missing, err := d.read(t, db)
				if missing > 0 || ((err != nil || i < len(header)) && !errors.Is(err, ErrDamaged)) {
					t.Fatalf("%d keys are missing, and the error is %v", missing, err)
				}
				if verifyErr := db.Verify(); (err != nil || verifyErr != nil) && !errors.Is(verifyErr, ErrDamaged) {
					t.Errorf("Verify = %v after the read returned %v", verifyErr, err)
				}
			})
		}
	})
}

// Byte 20 is the number of reserved bytes per page. Any value but 8 silently turns checksums off.
func TestBitFlipCannotDisableChecksums(t *testing.T) {
	db := newDB(t)
	db.Close()
	file, err := os.ReadFile(filepath.Join(db.Dir(), fileName))
	must(t, err)
	for bit := range 8 {
		if err := (damageable{file: file}).flip(t, 8*20+bit).View(func(*Tx) error { return nil }); !errors.Is(err, ErrDamaged) {
			t.Errorf("bit %d: got %v, want ErrDamaged", bit, err)
		}
	}
}

func TestSalvageReportsExactNumberOfLostKeys(t *testing.T) {
	seeds(t, 1, func(t *testing.T, r *rand.Rand) {
		d, lossy := newDamageable(t, r), 0
		for range 20 {
			damaged, target := d.flip(t, r.IntN(8*len(d.file))), emptyDB(t)
			lost, err := Salvage(damaged, target)
			if errors.Is(err, ErrDamaged) && damaged.View(func(tx *Tx) error { tx.Buckets(); tx.Settings(); return nil }) != nil {
				continue
			}
			must(t, err)
			missing, err := d.read(t, target)
			if must(t, errors.Join(err, target.Verify())); missing != lost {
				t.Fatalf("%d keys are missing, but Salvage reported %d", missing, lost)
			}
			if lost > 0 && lost < len(d.entries)/4 {
				lossy++
			}
		}
		if lossy == 0 {
			t.Error("no flip cost only a few keys")
		}
	})
}
