package pagedb_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

// stall holds proposals back. Each value that is sent lets one continue, or fail with that error.
func (w *world) stall() chan<- error {
	verdicts := make(chan error)
	w.beforeProposals(func(*store.Command) error { return <-verdicts })
	return verdicts
}

func TestWritersShareABatchAndReadersSeeOnlyCommittedPages(t *testing.T) {
	simulate(t, func(w *world) {
		a, b, c, reader := w.connect(), w.connect(), w.connect(), w.connect()
		a.expect("CREATE TABLE t (n); INSERT INTO t VALUES (0)", "")
		before, verdicts := w.stored().Version, w.stall()
		a.expectStarted("UPDATE t SET n = n + 1 RETURNING n", "1")
		b.expectStarted("UPDATE t SET n = n + 1 RETURNING n", "2")
		c.expectStarted("UPDATE t SET n = n + 1 RETURNING n", "3")
		reader.expect("SELECT n FROM t", "0")
		verdicts <- nil
		w.must(a.file.Wait(w.t.Context()))
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		w.expectError(c.file.Wait(ctx), pagedb.ErrUnknown)
		reader.expect("SELECT n FROM t", "1")
		verdicts <- nil
		w.must(b.file.Wait(w.t.Context()))
		reader.expect("SELECT n FROM t", "3")
		if got := w.stored().Version; got != before+2 || b.file.Bookmark().Version != got {
			t.Errorf("version %d and bookmark %v after version %d, want two more", got, b.file.Bookmark(), before)
		}
	})
}

func TestLostBatchIsReportedAndLeavesNoTraceInConnections(t *testing.T) {
	simulate(t, func(w *world) {
		first, second, witness, other := w.connect(), w.connect(), w.connect(), w.connect()
		first.expect("CREATE TABLE t (n)", "")
		verdicts := w.stall()
		first.expectStarted("BEGIN; CREATE TABLE lost (a); INSERT INTO t VALUES ('lost'); COMMIT", "")
		witness.expectStarted("BEGIN IMMEDIATE; SELECT n FROM t; ROLLBACK", "lost")
		second.expectStarted("BEGIN IMMEDIATE; INSERT INTO t VALUES ('later'); COMMIT", "")
		verdicts <- replica.ErrNotLeader
		if err := first.file.Wait(w.t.Context()); !errors.Is(err, pagedb.ErrUnknown) || errors.Is(err, replica.ErrNotLeader) {
			t.Errorf("the proposed write failed with %v", err)
		}
		w.expectError(second.file.Wait(w.t.Context()), pagedb.ErrAborted)
		w.expectError(witness.file.Wait(w.t.Context()), pagedb.ErrAborted)

		// This commit gives the stored counters the values that the connections have cached.
		w.intercept.Store(nil)
		other.expect("BEGIN; CREATE TABLE kept (b); INSERT INTO t VALUES ('kept'); COMMIT", "")
		for _, c := range []*conn{first, second, witness} {
			c.expect("SELECT n FROM t; SELECT count(b) FROM kept", "kept 0")
		}
	})
}

func TestIdleWriterLosesItsLockOnlyToAWaiter(t *testing.T) {
	simulate(t, func(w *world) {
		idle, waiter := w.connect(), w.connect()
		idle.expect("CREATE TABLE t (n); BEGIN; INSERT INTO t VALUES (1)", "")
		time.Sleep(20 * time.Second)
		idle.expect("COMMIT; BEGIN; INSERT INTO t VALUES (2)", "")
		time.Sleep(time.Second)
		waiter.expect("INSERT INTO t VALUES (3)", "")
		idle.expectError("COMMIT", pagedb.ErrTimeout)
		idle.expect("SELECT n FROM t", "1 3")
	})
}

func TestLockWaitAndTransactionAreLimited(t *testing.T) {
	simulate(t, func(w *world) {
		busy, page := w.file(), make([]byte, pagedb.PageSize)
		busy.SetOptions(pagedb.Options{IdleTimeout: -1})
		w.must(busy.Begin(w.t.Context(), true))
		w.expectError(w.file().Begin(w.t.Context(), true), pagedb.ErrBusy)
		time.Sleep(pagedb.DefaultTimeout)
		w.expectError(busy.ReadPage(0, page), pagedb.ErrTimeout)
		w.connect().expect("CREATE TABLE t (n)", "")
		busy.End()
	})
}

func TestEmptyingTheWALFailsNoWriter(t *testing.T) {
	simulate(t, func(w *world) {
		const limit = 300 * time.Millisecond
		w.connect().expect("CREATE TABLE t (b)", "")
		reader := w.file()
		w.must(reader.Begin(w.t.Context(), false))

		var writers sync.WaitGroup
		defer writers.Wait()
		defer reader.End()
		for range 3 {
			c := w.connect()
			c.file.SetOptions(pagedb.Options{LockTimeout: limit, IdleTimeout: limit, Timeout: limit})
			writers.Go(func() {
				for range 30 {
					if _, err := c.try("INSERT INTO t VALUES (randomblob(400000))"); err != nil {
						w.t.Error(err)
						return
					}
					time.Sleep(10 * time.Millisecond)
				}
			})
		}

		time.Sleep(5 * limit)
		if !w.set.Open(w.group, "other", pagedb.Options{}).WouldWait() {
			w.t.Error("a Durable Object would keep its CPU slot while it waits for the reader")
		}
	})
}

func TestLockTimeoutsAreReportedForAWhile(t *testing.T) {
	simulate(t, func(w *world) {
		busy := w.file()
		busy.SetOptions(pagedb.Options{IdleTimeout: -1})
		w.must(busy.Begin(w.t.Context(), true))
		defer busy.End()
		if got := w.set.Contended(time.Now()); got != nil {
			t.Errorf("before a timeout: %v", got)
		}
		for range 2 {
			w.expectError(w.file().Begin(w.t.Context(), true), pagedb.ErrBusy)
		}
		if got := w.set.Contended(time.Now()); len(got) != 1 || got[0].Function != "shop" || got[0].Database != name || got[0].Timeouts != 2 {
			t.Errorf("after two timeouts: %v", got)
		}
		if got := w.set.Contended(time.Now().Add(time.Hour)); got != nil {
			t.Errorf("an hour later: %v", got)
		}
	})
}

func TestRoundTripsOfTheLockHolderExtendTheWaitUpToALimit(t *testing.T) {
	for trips, want := range map[int]time.Duration{0: 5 * time.Second, 1: 10 * time.Second, 8: 20 * time.Second} {
		simulate(t, func(w *world) {
			busy, writer := w.file(), w.file()
			busy.SetOptions(pagedb.Options{IdleTimeout: -1})
			w.must(busy.Begin(w.t.Context(), true))
			defer busy.End()
			for i := range trips {
				defer time.AfterFunc(time.Duration(i+1)*3*time.Second, busy.NoteRoundTrip).Stop()
			}
			writer.SetOptions(pagedb.Options{MaxLockWait: 20 * time.Second})
			began := time.Now()
			w.expectError(writer.Begin(w.t.Context(), true), pagedb.ErrBusy)
			if got := time.Since(began); got != want {
				t.Errorf("with %d round trips, the writer waited for %v, want %v", trips, got, want)
			}
		})
	}
}

func TestWriterOutwaitsOnlyTheQueueThatRoundTripsHaveCaused(t *testing.T) {
	simulate(t, func(w *world) {
		// Each of four local writers keeps the lock for two seconds.
		queueBehind := func(holder *pagedb.File) error {
			var writers sync.WaitGroup
			defer writers.Wait()
			for range 4 {
				f := w.file()
				f.SetOptions(pagedb.Options{LockTimeout: time.Minute})
				writers.Go(func() {
					w.must(f.Begin(w.t.Context(), true))
					time.Sleep(2 * time.Second)
					f.End()
				})
			}
			time.Sleep(time.Second)
			holder.End()

			last := w.file()
			defer last.End()
			last.SetOptions(pagedb.Options{MaxLockWait: 20 * time.Second})
			return last.Begin(w.t.Context(), true)
		}

		remote, local := w.file(), w.file()
		w.must(remote.Begin(w.t.Context(), true))
		remote.NoteRoundTrip()
		w.must(queueBehind(remote))

		w.must(local.Begin(w.t.Context(), true))
		w.expectError(queueBehind(local), pagedb.ErrBusy)
	})
}

func TestOutdatedReaderCannotBecomeAWriter(t *testing.T) {
	simulate(t, func(w *world) {
		c, f := w.connect(), w.file()
		c.expect("CREATE TABLE t (n)", "")
		w.must(f.Begin(w.t.Context(), false))
		defer f.End()
		page := make([]byte, pagedb.PageSize)
		for i := range byte(3) { // as in a loop over an unfinished SELECT
			w.must(f.Reserve())
			w.must(f.ReadPage(1, page))
			if page[1000] != i {
				t.Fatalf("read %d after writing %d", page[1000], i)
			}
			page[1000]++
			w.must(errors.Join(f.WritePage(1, page), f.Commit()))
		}
		c.expect("INSERT INTO t VALUES (1)", "")
		w.expectError(f.Reserve(), pagedb.ErrBusy)
	})
}

func TestInvalidPagesAreRefused(t *testing.T) {
	simulate(t, func(w *world) {
		c, f, page := w.connect(), w.file(), make([]byte, pagedb.PageSize)
		c.expectError("PRAGMA page_size = 8192; CREATE TABLE t (n)", pagedb.ErrInvalid)
		w.expectError(f.ReadPage(0, page), pagedb.ErrInvalid)
		w.must(f.Begin(w.t.Context(), false))
		w.expectError(f.WritePage(1, page), pagedb.ErrInvalid)
		w.must(f.Reserve())
		w.expectError(f.WritePage(0, page), pagedb.ErrInvalid)
		w.expectError(f.WritePage(1<<32-1, page), pagedb.ErrFull)
		w.expectError(f.Truncate(1<<32-1), pagedb.ErrFull)
		f.End()

		// Nonsense in a valid page harms only its own database.
		c = w.connect()
		c.expect("CREATE TABLE t (n)", "")
		w.must(f.Begin(w.t.Context(), true))
		w.must(errors.Join(f.WritePage(1, page), f.ReadPage(0, page)))
		page[27]++ // the change counter
		w.must(errors.Join(f.WritePage(0, page), f.Commit(), f.Wait(w.t.Context())))
		f.End()
		if _, err := c.try("SELECT * FROM t"); err == nil || errors.Is(err, store.ErrDamaged) {
			t.Errorf("reading a corrupt table: %v", err)
		}
		w.must(errors.Join(w.group.Verify(), w.group.Status().Fault))
	})
}

func TestFullDatabaseRefusesGrowthButAllowsDeletes(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.connect()
		c.expect("CREATE TABLE t (n); INSERT INTO t VALUES (randomblob(50000))", "")
		const insert = "INSERT INTO t VALUES (randomblob(50000))"
		c.file.SetOptions(pagedb.Options{MaxSize: 80_000})
		c.expectError(insert, pagedb.ErrFull)
		c.file.SetOptions(pagedb.Options{MaxChange: 20_000})
		c.expectError(insert, pagedb.ErrFull)
		c.file.SetOptions(pagedb.Options{})
		w.full.Store(true)
		c.expectError(insert, pagedb.ErrFull)
		c.expect("SELECT count(*) FROM t; DELETE FROM t; PRAGMA integrity_check", "1 ok")
	})
}

func TestUpdatesCannotUseUpTheReserveOfAFullDisk(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.connect()
		c.expect("CREATE TABLE t (n); INSERT INTO t VALUES (zeroblob(1500000))", "")
		const update = "UPDATE t SET n = randomblob(1500000)"
		w.full.Store(true)
		c.expect(update, "")
		c.expect(update, "")
		c.expectError(update, pagedb.ErrFull)
		c.expect("PRAGMA secure_delete = ON; DELETE FROM t", "1") // writes as many pages as the update
		const insert = "INSERT INTO t VALUES (randomblob(1000000))"
		c.expectError(insert, pagedb.ErrFull) // although the database has unused pages
		w.full.Store(false)
		c.expect(insert, "")
		w.full.Store(true)
		c.expect("UPDATE t SET n = randomblob(1000000)", "")
	})
}

func TestCommitThatFillsTheDiskNamesTheCause(t *testing.T) {
	simulate(t, func(w *world) {
		w.beforeProposals(func(*store.Command) error { return replica.ErrDiskFull })
		_, err := w.connect().try("CREATE TABLE t (n)")
		w.expectError(err, pagedb.ErrUnknown)
		if w.expectError(err, store.ErrDiskFull); errors.Is(err, replica.ErrNotLeader) {
			t.Errorf("%v invites a repetition", err)
		}
	})
}

func TestHandoverWaitsForRunningTransactions(t *testing.T) {
	simulate(t, func(w *world) {
		c := w.connect()
		c.expect("CREATE TABLE t (n); BEGIN; INSERT INTO t VALUES (1)", "")
		resigned := make(chan struct{})
		go func() { w.group.Resign(w.t.Context()); close(resigned) }()
		time.Sleep(300 * time.Millisecond)
		select {
		case <-resigned:
			t.Fatal("the handover did not wait")
		default:
		}
		c.expect("COMMIT", "")
		synctest.Wait()
		w.expectError(w.file().Begin(w.t.Context(), true), replica.ErrNotLeader)
		c.expect("SELECT n FROM t", "1")
		<-resigned
		time.Sleep(2 * time.Second) // nobody has taken over
		c.expect("INSERT INTO t VALUES (2)", "")
	})
}

func TestCopyIsReadOnly(t *testing.T) {
	simulate(t, func(w *world) {
		c, replica := w.connect(), w.connectTo(pagedb.OpenCopy(w.group, name, pagedb.Options{}))
		c.expect("CREATE TABLE t (n); INSERT INTO t VALUES (1)", "")
		replica.expect("SELECT n FROM t", "1")
		replica.expectError("DELETE FROM t", pagedb.ErrReadOnly)
		if position, err := pagedb.Position(w.group, name); err != nil || position != c.file.Bookmark() {
			t.Errorf("position = %v, %v; want %v", position, err, c.file.Bookmark())
		}
	})
}
