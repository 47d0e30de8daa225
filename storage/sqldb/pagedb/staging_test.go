package pagedb_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

const sixParts = "CREATE TABLE t AS SELECT randomblob(5500000) AS b"

func TestLargeCommitDoesNotWaitForEachPart(t *testing.T) {
	simulate(t, func(w *world) {
		const roundTrip = 100 * time.Millisecond
		w.roundTrip.Store(int64(roundTrip))
		began := time.Now()
		w.connect().expect(sixParts, "")
		if trips := time.Since(began) / roundTrip; trips > 3 { // in simulated time
			t.Errorf("the commit took %d round trips", trips)
		}
		w.connect().expect("SELECT length(b) FROM t; PRAGMA integrity_check", "5500000 ok")
	})
}

func TestPartsAfterARefusedOneAreSentAgain(t *testing.T) {
	simulate(t, func(w *world) {
		w.roundTrip.Store(int64(time.Second))
		var refused, full atomic.Bool
		w.beforeProposals(func(c *store.Command) error {
			switch p := c.Ops[0].Pages; {
			case p != nil && p.Staged == 1 && !refused.Swap(true):
				return replica.ErrNotProposed
			case p != nil && p.Staged == 2 && full.Load():
				return pagedb.ErrFull
			}
			return nil
		})
		w.connect().expect(sixParts, "")
		full.Store(true)
		w.connect().expectError("UPDATE t SET b = randomblob(5400000)", pagedb.ErrFull)
		w.connect().expect("SELECT length(b) FROM t; PRAGMA integrity_check", "5500000 ok")
	})
}
