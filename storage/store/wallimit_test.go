package store

import (
	"bytes"
	"context"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func withWALTest(t *testing.T, test func(*testing.T, *DB)) {
	synctest.Test(t, func(t *testing.T) {
		db, err := Create(filepath.Join(t.TempDir(), "db"))
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		test(t, db)
	})
}

// overwrite writes about 10 MiB a second to the same row, and returns the largest size of the log.
func overwrite(t *testing.T, db *DB, total int) (peak int64) {
	for i := range total >> 20 {
		err := db.Update(NoSync, func(tx *Tx) error {
			tx.setRecord("filler", bytes.Repeat([]byte{byte(i)}, 1<<20))
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		peak = max(peak, db.WALBytes())
		time.Sleep(100 * time.Millisecond)
	}
	return peak
}

// holdSnapshot reads for some time, and returns how long it had to wait for its transaction.
func holdSnapshot(t *testing.T, db *DB, d time.Duration) (waited time.Duration) {
	asked := time.Now()
	tx, end, err := db.Begin()
	if err != nil {
		t.Error(err)
		return 0
	}
	defer end()

	waited = time.Since(asked)
	tx.queryInt("SELECT count(*) FROM meta")
	time.Sleep(d)
	return waited
}

func TestOverlappingReadersDoNotGrowTheWAL(t *testing.T) {
	withWALTest(t, func(t *testing.T, db *DB) {
		ctx, stop := context.WithCancel(t.Context())
		var readers sync.WaitGroup
		defer readers.Wait()
		defer stop()
		for _, length := range []time.Duration{431 * time.Millisecond, 577 * time.Millisecond, 709 * time.Millisecond} {
			readers.Go(func() {
				for ctx.Err() == nil {
					holdSnapshot(t, db, length)
				}
			})
			synctest.Wait()
		}

		if peak := overwrite(t, db, 3*walStepBytes); peak < walStepBytes || peak > walStepBytes*3/2 {
			t.Errorf("the log reached %d MiB, want a little more than %d", peak>>20, walStepBytes>>20)
		}
	})
}

func TestQueriesWaitForLongReaderOnlyIfTheWALIsLarge(t *testing.T) {
	for name, tt := range map[string]struct {
		length        int64
		age, lifetime time.Duration // of the long reader
		wait          time.Duration
	}{
		"it turns out to be long":  {walStepBytes, time.Second, time.Minute, shortReader - time.Second},
		"it is known to be long":   {walStepBytes, 5 * time.Second, 9 * time.Second, 0},
		"the log is large":         {largeWALBytes, 5 * time.Second, 9 * time.Second, 4 * time.Second},
		"an export is not awaited": {largeWALBytes, time.Minute, time.Hour, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withWALTest(t, func(t *testing.T, db *DB) {
				var reader sync.WaitGroup
				defer reader.Wait()
				reader.Go(func() { holdSnapshot(t, db, tt.lifetime) })
				time.Sleep(tt.age)
				overwrite(t, db, 1<<20)

				db.limitWAL(tt.length)
				time.Sleep(100 * time.Millisecond) // for the first checkpoint to give up
				overwrite(t, db, 1<<20)            // writes continue
				if waited := holdSnapshot(t, db, 0); waited.Round(time.Second) != tt.wait {
					t.Errorf("a query waited for %v, want %v", waited, tt.wait)
				}
			})
		})
	}
}
