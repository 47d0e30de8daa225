package pagedb_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

const distantVoter = 100 * time.Millisecond

// withDistantVoter runs a test with the table t and two connections.
func withDistantVoter(t *testing.T, test func(w *world, first, second *conn)) {
	simulate(t, func(w *world) {
		first, second := w.connect(), w.connect()
		first.expect("CREATE TABLE t (n)", "")
		second.expect("SELECT n FROM t", "") // reading the schema later would wait for the commits in flight
		w.roundTrip.Store(int64(distantVoter))
		test(w, first, second)
	})
}

// spoilNext makes the store refuse the next command, which still takes its place in the log. Later ones call then.
func (w *world) spoilNext(then func()) {
	var spoiled atomic.Bool
	w.beforeProposals(func(c *store.Command) error {
		if spoiled.Swap(true) {
			then()
		} else {
			c.Ops[0].Pages.Base += 100
		}
		return nil
	})
}

func TestCommitDoesNotWaitForTheRoundTripOfItsPredecessor(t *testing.T) {
	withDistantVoter(t, func(w *world, first, second *conn) {
		began := time.Now()
		first.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES (1); COMMIT", "")
		second.expect("BEGIN IMMEDIATE; INSERT INTO t VALUES (2); COMMIT", "")
		if took := time.Since(began); took > distantVoter*11/10 {
			w.t.Errorf("two commits took %v", took)
		}
		first.expect("SELECT n FROM t; PRAGMA integrity_check", "1 2 ok")
	})
}

func TestManyCommitsStillShareFewBatches(t *testing.T) {
	withDistantVoter(t, func(w *world, first, _ *conn) {
		before := w.stored().Version
		writers := make([]*conn, 95)
		for i := range writers {
			writers[i] = w.connect()
			writers[i].expect("SELECT n FROM t", "")
		}
		for _, c := range writers {
			c.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES (randomblob(500)); COMMIT", "")
			time.Sleep(distantVoter / 100)
		}
		time.Sleep(2 * distantVoter)
		first.expect("SELECT count(*) FROM t; PRAGMA integrity_check", "95 ok")
		if batches := w.stored().Version - before; batches > 4 {
			w.t.Errorf("the commits of one round trip took %d batches", batches)
		}
	})
}

func TestEarlyBatchBuildsOnPagesThatAreNotStoredYet(t *testing.T) {
	for _, refusals := range []int32{1, 2} {
		withDistantVoter(t, func(w *world, first, second *conn) {
			var proposals atomic.Int32
			w.beforeProposals(func(c *store.Command) error {
				switch n := proposals.Add(1); {
				case n <= refusals:
					c.Term += 100 // the leader refuses it, and it is sent again
				case n == 2:
					time.Sleep(2 * distantVoter) // until the first batch is stored
				}
				return nil
			})
			first.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES (zeroblob(9000)); COMMIT", "")
			second.expect("BEGIN IMMEDIATE; INSERT INTO t VALUES ('second'); COMMIT", "")
			w.must(first.file.Wait(w.t.Context()))
			w.connect().expect("SELECT length(n) FROM t; PRAGMA integrity_check", "9000 6 ok")
		})
	}
}

func TestFailedBatchAbortsItsSuccessorsInFlight(t *testing.T) {
	withDistantVoter(t, func(w *world, first, second *conn) {
		var delayed atomic.Bool
		w.spoilNext(func() {
			if !delayed.Swap(true) { // it could arrive after the commit that takes the failed one's version
				time.Sleep(5 * distantVoter)
			}
		})
		first.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES ('lost'); COMMIT", "")
		second.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES ('later'); COMMIT", "")
		w.expectError(first.file.Wait(w.t.Context()), pagedb.ErrAborted)
		w.expectError(second.file.Wait(w.t.Context()), pagedb.ErrAborted)
		first.expect("BEGIN IMMEDIATE; INSERT INTO t VALUES ('kept'); COMMIT", "")
		time.Sleep(10 * distantVoter)
		w.connect().expect("SELECT n FROM t; PRAGMA integrity_check", "kept ok")
	})
}

func TestSuccessorInFlightSharesAnUnknownOutcome(t *testing.T) {
	withDistantVoter(t, func(w *world, first, second *conn) {
		w.lostReply.Store(true)
		first.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES (1); COMMIT", "")
		second.expectError("BEGIN IMMEDIATE; INSERT INTO t VALUES (2); COMMIT", pagedb.ErrUnknown)
		w.connect().expect("SELECT n FROM t", "1 2")
	})
}

func TestReaderWaitsForTheLatestBatchThatItHasSeen(t *testing.T) {
	withDistantVoter(t, func(w *world, first, second *conn) {
		first.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES (1); COMMIT", "")
		time.Sleep(distantVoter / 2)
		second.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES (2); COMMIT", "")
		began := time.Now()
		time.Sleep(distantVoter / 10)
		synctest.Wait()
		w.connect().expect("SELECT n FROM t", "1 2")
		if took := time.Since(began); took < distantVoter {
			w.t.Errorf("a read has shown a commit after %v, before the standby had it", took)
		}
	})
}
