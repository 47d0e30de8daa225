package objectdb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/store"
)

var ctx = context.Background()

func TestWritesOfOneTurnAreAtomicDespiteAnOutput(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		o.put("a", "1")
		ticket := o.WriteTicket()
		o.put("b", "1")
		synctest.Wait()
		if o.restart(); !errors.Is(ticket.Err(), ErrClosed) {
			t.Fatalf("the output of a lost turn has the error %v", ticket.Err())
		}
		o.expect("a", "")
		o.expect("b", "")
		if o.save(); w.namespace().Name != "" {
			t.Error("an object that has only read is stored")
		}
	})
}

func TestObjectRunsAheadOfRaftButItsOutputsWait(t *testing.T) {
	simulate(t, func(w *world) {
		o, release := w.object(1), w.holdProposals()
		var tickets []*Ticket
		for i := range 5 {
			o.put("n", fmt.Sprint(i))
			tickets = append(tickets, o.Ticket())
			o.Commit()
		}
		o.restart()
		o.expect("n", "4")
		tickets = append(tickets, o.Ticket(), o.WriteTicket())
		o.Commit()
		synctest.Wait()
		for i, ticket := range tickets {
			if ticket.isDone() {
				t.Fatalf("output %d has left before the commit", i)
			}
		}
		release()
		for _, ticket := range tickets {
			w.must(ticket.Wait(ctx))
		}
		if o.Ticket() != nil {
			t.Error("an output of a sole voter waits without a write")
		}
	})
}

func TestLostCommitFailsTheStorageAndItsOutputs(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		o.put("n", "1")
		o.save()
		w.beforeProposals(func(*store.Command) error { return replica.ErrNotLeader })
		o.put("n", "2")
		if err := o.settle(); !errors.Is(err, replica.ErrNotLeader) || o.Context().Err() == nil || o.WriteTicket().Err() == nil {
			t.Fatalf("after a lost commit: %v, %v", err, o.Context().Err())
		}
		w.intercept.Store(nil)
		o.restart()
		o.expect("n", "1")
		second := w.object(1)
		if o.Close(); !errors.Is(context.Cause(o.Context()), ErrReplaced) {
			t.Error("two instances have the same storage")
		}
		w.host.Close()
		if <-second.Context().Done(); !errors.Is(context.Cause(second.Context()), replica.ErrNotLeader) {
			t.Errorf("after the end of the term: %v", context.Cause(second.Context()))
		}
	})
}

func TestListSelectsRanges(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		for _, key := range []string{"", "a", "a\x00", "ab", "a😀", "b"} {
			o.put(key, "1")
		}
		for want, r := range map[string]Range{
			"|a|a\x00|ab|a😀|b|": {},
			"a😀|ab|":            {Prefix: "a", Reverse: true, Limit: 2},
			"a\x00|ab|":         {StartAfter: new("a"), End: new("a😀")},
			"ab|a😀|":            {Start: "aa", Prefix: "a", End: new("z")},
			"":                  {End: new("")},
		} {
			got := ""
			if w.must(o.List(ctx, r, func(key, _ []byte) { got += string(key) + "|" })); got != want {
				t.Errorf("%+v lists %q, want %q", r, got, want)
			}
		}
		o.Close()
	})
}

func TestRollbackUndoesKeysTablesAndTheAlarm(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		w.must(o.Begin(ctx, false))
		o.put("first", "1")
		w.must(o.End(ctx, false))
		o.put("n", "1")
		before := o.WriteTicket()
		w.must(o.Begin(ctx, true))
		o.put("n", "2")
		w.must(errors.Join(o.try("CREATE TABLE t(n)"), o.SetAlarm(time.Now().Add(time.Hour).UnixMilli())))
		inside := o.Ticket()
		o.Commit()
		w.must(errors.Join(before.Wait(ctx), inside.Wait(ctx))) // a transaction may await a fetch
		w.expectError(o.DeleteAll(ctx, false), "within a transaction")
		w.must(o.End(ctx, false))
		for range 2 {
			o.expect("first", "")
			o.expect("n", "1")
			w.expectError(o.try("SELECT * FROM t"), "no such table")
			if at, err := o.Alarm(); at != 0 || err != nil {
				t.Errorf("alarm = %d, %v", at, err)
			}
			o.save()
			o.restart()
		}
	})
}

func TestSQLCannotReachKeysOrEndTheTransaction(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		o.put("n", "1")
		o.expect("missing", "")
		for _, sql := range []string{"SELECT value FROM _cf_KV WHERE key = 'n'", "DROP TABLE _cf_kv", "CREATE TABLE _CF_x(n)", "CREATE INDEX i ON _cf_KV(value)", "CREATE TEMP TABLE t(n)", "CREATE TABLE temp.t(n)"} {
			w.expectError(o.try(sql), "not authorized")
		}
		w.expectError(o.try("SELECT 1; COMMIT"), "transactionSync")
		w.must(o.try("CREATE TABLE t(n UNIQUE); INSERT INTO t VALUES (1)"))
		w.expectError(o.try("INSERT INTO t VALUES (2), (1)"), "UNIQUE")
		o.save()
		w.expectError(o.try("INSERT OR ROLLBACK INTO t VALUES (3), (1)"), "UNIQUE")
		o.expectRows("SELECT n FROM t", "[[1]]")
		o.put("n", "2")
		w.expectError(o.try("INSERT OR ROLLBACK INTO t VALUES (1)"), "latest writes are lost")
		w.expectError(o.settle(), "latest writes are lost")
		o.restart()
		o.expect("n", "1")
		o.Close()
	})
}

func TestBlobIsReturnedInBase64(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		o.expectRows("SELECT x'c8ff', CAST(x'ff' AS TEXT)", `[[{"blob":"yP8="},"`+"\ufffd"+`"]]`)
		o.Close()
	})
}

func TestFullObjectRefusesAWriteAndKeepsTheOthers(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.open(ID{1}, Options{MaxSize: 64 << 10})
		o.put("small", "1")
		o.save()
		w.expectError(o.Put(ctx, Pair{"large", strings.Repeat("x", 100<<10)}), "full")
		o.put("other", "1")
		o.save()
		o.restart()
		o.expect("small", "1")
		o.expect("large", "")
		o.expect("other", "1")
		o.Close()
	})
}

func TestDeleteAllLeavesNothing(t *testing.T) {
	simulate(t, func(w *world) {
		large := strings.Repeat("x", (store.MaxDiffPages+50)*pagedb.PageSize) // its commit has two parts
		o := w.open(ID{1}, Options{Name: "one"})
		for _, values := range [][2]string{{"1", "2"}, {large, "2"}, {"1", large}} {
			o.put("old", values[0])
			w.must(o.SetAlarm(time.Now().Add(time.Hour).UnixMilli()))
			o.save()
			w.must(o.DeleteAll(ctx, true))
			o.put("new", values[1])
			o.save()
			o.restart()
			o.expect("old", "")
			o.expect("new", values[1])
			w.must(o.DeleteAll(ctx, true))
			if o.save(); w.namespace().Objects != 1 || w.namespace().Alarms != 1 || w.namespace().Bytes != 0 {
				t.Fatalf("with only an alarm: %+v", w.namespace())
			}
			release := w.holdProposals()
			for range 2 { // the second batch follows one that deletes the object
				o.put("again", "1")
				w.must(o.DeleteAll(ctx, false))
				o.Commit()
			}
			release()
			o.save()
			for range 5 {
				w.must(o.term.propose(ctx, store.Op{Kind: store.OpSweep}))
			}
			if summary, err := w.group.Summary(); err != nil || summary.Size != 0 || !summary.NextSweep.IsZero() || w.namespace().Objects+w.namespace().Alarms != 0 {
				t.Fatalf("after deleteAll: %+v, %+v, %v", summary, w.namespace(), err)
			}
		}
	})
}

func TestObjectsShareFewConnectionsAndSeeOnlyTheirOwnData(t *testing.T) {
	simulate(t, func(w *world) {
		var objects []*object
		for i := range 2 * warmConnections {
			o := w.object(i)
			w.must(o.try(fmt.Sprintf("CREATE TABLE t(c%d); INSERT INTO t VALUES (%[1]d)", i)))
			o.Commit()
			objects = append(objects, o)
		}
		for i, o := range objects {
			o.expectRows("SELECT * FROM t", fmt.Sprintf("[[%d]]", i))
			o.expectRows("SELECT name FROM pragma_table_info('t')", fmt.Sprintf(`[["c%d"]]`, i))
			o.save()
		}
		if open, connections, _ := w.Stats(); open != len(objects) || connections > warmConnections {
			t.Errorf("%d objects have %d connections", open, connections)
		}
		if summary, err := w.group.Summary(); err != nil || len(summary.Databases) != 0 || summary.Size != int64(len(objects))*2*pagedb.PageSize {
			t.Errorf("summary = %+v, %v", summary, err)
		}
	})
}

func TestBookmarkIsRestoredForTheNextInstance(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		bookmark := func(at *pagedb.Point) pagedb.Bookmark {
			b, err := o.Bookmark(ctx, at)
			w.must(err)
			return b
		}
		restore := func(b pagedb.Bookmark, want string) pagedb.Bookmark {
			undo, err := o.RestoreAtNextStart(ctx, b)
			w.must(err)
			o.restart()
			o.expect("n", want)
			o.save()
			return undo
		}
		empty := bookmark(nil)
		o.put("n", "1")
		first := bookmark(nil)
		time.Sleep(time.Minute)
		o.put("n", "2")
		if b := bookmark(&pagedb.Point{Time: time.Now().Add(-time.Second)}); b != first {
			t.Errorf("the bookmark for a time is %v, want %v", b, first)
		}
		restore(restore(first, "1"), "2")
		restore(empty, "")
		for i := range 5 {
			o.put("n", fmt.Sprint(i))
			o.save()
		}
		if _, err := o.RestoreAtNextStart(ctx, first); !errors.Is(err, pagedb.ErrNoHistory) {
			t.Errorf("a bookmark from before the object was deleted: %v", err)
		}
	})
}

func TestOutputOfFirstTransactionDoesNotWaitForItAfterRestore(t *testing.T) {
	simulate(t, func(w *world) {
		o := w.object(1)
		o.put("n", "1")
		first, err := o.Bookmark(ctx, nil)
		w.must(err)
		o.put("n", "2")
		_, err = o.RestoreAtNextStart(ctx, first)
		w.must(err)
		o.restart()

		w.must(o.Begin(ctx, true))
		ticket := o.WriteTicket()
		time.Sleep(time.Second)
		if !ticket.Ready() {
			w.t.Error("the output waits for the transaction that it is in")
		}
		o.expect("n", "1")
		w.must(o.End(ctx, true))
		o.save()
	})
}

func TestEndlessStatementIsChargedWhileItRuns(t *testing.T) {
	o := newWorld(t, tempDir(t)).object(1) // on real time, which the time slices need
	defer o.Close()
	defer func() {
		if _, connections, _ := o.w.Stats(); recover() != "out of fuel" || connections != 0 {
			t.Errorf("the guest was not stopped, or has left %d connections", connections)
		}
	}()
	o.OnBehalfOf(&limitedCaller{}, func() {
		_, _ = o.Exec(ctx, sqlapi.Statement{SQL: "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT count(*) FROM c"})
	})
}

// limitedCaller ends its instance as the runtime does.
type limitedCaller struct{ charged int }

func (c *limitedCaller) Await(wait func()) { wait() }

func (c *limitedCaller) Charge(fuel int) {
	if c.charged += fuel; c.charged > 50_000_000 {
		c.charged = 0
		panic("out of fuel")
	}
}

func BenchmarkTurn(b *testing.B) {
	for _, count := range []int{1, 1000} {
		w := newWorld(b, tempDir(b))
		var objects []*object
		for i := range count {
			objects = append(objects, w.object(i))
		}
		for _, turn := range []struct {
			name string
			run  func(*object, int)
		}{
			{"put", func(o *object, i int) { o.put("n", fmt.Sprint(i)) }},
			{"select", func(o *object, _ int) { o.expectRows("SELECT 1", "[[1]]") }},
			{"wake", func(o *object, _ int) { o.restart(); o.expect("missing", "") }},
		} {
			b.Run(fmt.Sprintf("%s/%d", turn.name, count), func(b *testing.B) {
				for i := 0; b.Loop(); i++ {
					turn.run(objects[i%count], i)
					objects[i%count].save()
				}
			})
		}
	}
}

// Upkeep and status read the Summary after every write, so its cost must not depend on the number of objects.
func BenchmarkSummaryAfterAWrite(b *testing.B) {
	for _, count := range []int{1, 200_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			w := newWorld(b, tempDir(b))
			w.must(SeedGroup(ctx, w.group, "Cart", count))
			o := w.object(1)
			for b.Loop() {
				o.alarmIn(time.Hour)
				o.save()
				w.must(o.term.propose(ctx, store.Op{Kind: store.OpSweep}))
				w.namespace()
			}
			files, _ := filepath.Glob(filepath.Join(w.dir, "groups", "*", "state.db"))
			info, err := os.Stat(files[0])
			w.must(err)
			b.ReportMetric(float64(info.Size())/float64(count), "bytes/object")
		})
	}
}
