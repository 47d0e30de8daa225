package pagefile_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/pagesql"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

func TestConcurrentGuestsOnAllNodesLoseNoUpdate(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.awaitMembers(3)
	w.guestAt("b").expect("CREATE TABLE counter AS SELECT 0 AS n; CREATE TABLE log (n, noise)", "")
	var all sync.WaitGroup
	for _, id := range []perigee.NodeID{"a", "b", "b", "c"} {
		g := w.guestAt(id)
		all.Go(func() {
			for range 15 {
				_, err := g.nextRequest().Run(`BEGIN; UPDATE counter SET n = n + 1; INSERT INTO log SELECT n, randomblob(3000) FROM counter; COMMIT;
					DELETE FROM log WHERE n = abs(random() % 60); SELECT sum(length(noise)) FROM log`)
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	w.guestAt("a").expect("VACUUM", "")
	for _, id := range []perigee.NodeID{"a", "b", "c"} {
		w.guestAt(id).expect("SELECT n FROM counter; SELECT count(*) - count(DISTINCT n) FROM log; PRAGMA integrity_check", "60 0 ok")
	}
}

func TestRemoteQueriesTakeFewRoundTrips(t *testing.T) {
	w := newWorld(t, "a", "b")
	writer := w.guestAt("a")
	writer.expect("CREATE TABLE t (b); WITH RECURSIVE r(n) AS (VALUES (1) UNION SELECT n + 1 FROM r WHERE n < 240) INSERT INTO t SELECT randomblob(3000) FROM r", "")
	const scan = "SELECT sum(length(b)) FROM t"
	roundTrips := func(want string) int64 {
		before := w.replies.Load()
		w.guestAt("b").expect(scan, want) // with an empty cache in SQLite
		return w.replies.Load() - before
	}
	if n := roundTrips("720000"); n > 20 {
		t.Errorf("a scan of 240 pages took %d round trips", n)
	}
	writer.expect("UPDATE t SET b = 'x' WHERE rowid = 200; INSERT INTO t VALUES (randomblob(3000))", "")
	if n := roundTrips("720001"); n > 2 { // the second is for the query, if the first statement's snapshot has expired
		t.Errorf("a scan of cached pages took %d round trips", n)
	}
}

func TestOutboundCallEndsTheSnapshot(t *testing.T) {
	w := newWorld(t, "a", "b")
	writer, reader := w.guestAt("a"), w.guestAt("b")
	writer.expect("CREATE TABLE t AS SELECT 1 AS n", "")
	reader.expect("SELECT n FROM t", "1")
	w.must(reader.session.Outbound())
	writer.expect("UPDATE t SET n = 2", "")
	reader.session.Invalidate()
	reader.expect("SELECT n FROM t", "2")

	// A write does not build on an old snapshot, and the request's other connections see it.
	f, err := reader.session.Open("main")
	w.must(err)
	second, err := pagesql.Open(f)
	w.must(err)
	defer second.Close()
	_, err = second.Run("SELECT n FROM t")
	w.must(err)
	writer.expect("UPDATE t SET n = 3", "")
	reader.expect("UPDATE t SET n = n + 1 RETURNING n", "4")
	if got, err := second.Run("SELECT n FROM t"); got != "4" {
		t.Errorf("the second connection read %q, %v", got, err)
	}
}

func TestTransactionEndsWithItsRequest(t *testing.T) {
	w := newWorld(t, "a", "b")
	other := w.guestAt("a")
	other.expect("CREATE TABLE t (n)", "")
	for _, id := range []perigee.NodeID{"a", "b"} {
		g := w.guestAt(id)
		g.expect("BEGIN; INSERT INTO t VALUES ('abandoned')", "")
		g.cancel()
		other.expect("BEGIN; SELECT count(*) FROM t; COMMIT", "0")
		g.nextRequest().expectError("COMMIT", pagedb.ErrInvalid)
		g.expect("SELECT count(*) FROM t", "0")
	}
}

func TestErrorsKeepTheirMeaningAcrossNodes(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.manifest = &perigee.Manifest{Name: function, SQL: map[string]perigee.Database{"main": {Size: 40_000}}}
	g := w.guestAt("b")
	g.expect("CREATE TABLE t (n)", "")
	g.expectError("INSERT INTO t VALUES (randomblob(50000))", pagedb.ErrFull)
	g.expect("BEGIN; INSERT INTO t VALUES (1)", "")
	w.loseReply.Store(true)
	g.expectError("COMMIT", pagedb.ErrUnknown)
	g.expect("SELECT n FROM t", "1")
	if _, err := g.session.Open("other"); err == nil || !strings.Contains(err.Error(), "[sql.NAME]") {
		t.Errorf("opening an undeclared database: %v", err)
	}
}

func TestGuestContinuesAfterAMoveAndAFailover(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.awaitMembers(3)
	local, remote := w.guestAt("a"), w.guestAt("c")
	local.expect("CREATE TABLE t (n); INSERT INTO t VALUES (1)", "")
	remote.expect("INSERT INTO t VALUES (2)", "")
	w.must(w.node("a").state.Groups.Move(t.Context(), group.KeyNamed(function), "b"))
	local.expect("INSERT INTO t VALUES (3)", "")
	remote.expect("INSERT INTO t VALUES (4); BEGIN; INSERT INTO t VALUES ('interrupted')", "")
	w.awaitMembers(3)
	w.Stop("b")
	if _, err := remote.Run("COMMIT"); !errors.Is(err, pagedb.ErrAborted) && !errors.Is(err, pagedb.ErrUnknown) {
		t.Fatalf("a commit without the primary: %v", err)
	}
	remote.expect("INSERT INTO t VALUES (5)", "")
	local.nextRequest().expect("SELECT n FROM t", "1 2 3 4 5")
}

func TestPreviousProcessOfAnUpgradeReachesTheNextOne(t *testing.T) {
	w := newWorld(t, "a")
	g := w.guestAt("a")
	g.expect("CREATE TABLE t (n); INSERT INTO t VALUES (1)", "")
	g.at.state.Groups.Release()
	w.start("a")
	g.expect("INSERT INTO t VALUES (randomblob(200000)); SELECT count(*) FROM t", "2")
	w.guestAt("a").expect("SELECT length(n) FROM t", "1 200000")
}

func TestDatabaseFollowsItsDeclaration(t *testing.T) {
	w := newWorld(t, "a")
	w.guestAt("a").expect("CREATE TABLE t (n)", "")
	w.EndPreviewByWrongClock(function)
	declare := func(sql map[string]perigee.Database, previewEnded time.Time, want string) {
		t.Helper()
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
			d.Functions = map[string]*perigee.Function{function: {Name: function, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: function, SQL: sql}}}}
			d.EndedPreviews = map[string]time.Time{function: previewEnded}
		})
		poll.NoError(t, time.Minute, want, func() error {
			summary, err := w.primary().Summary()
			w.must(err)
			var list []string
			for _, d := range summary.Databases {
				list = append(list, fmt.Sprint(d.Name, " ", d.Pages, d.MaxSize, d.Removed.IsZero()))
			}
			if got := strings.Join(list, ", "); got != want {
				return errors.New(got)
			}
			return nil
		})
	}
	declare(map[string]perigee.Database{"new": {}, "borrowed": {Function: "other"}}, time.Time{}, "main 2 0 false, new 0 0 true")
	declare(map[string]perigee.Database{"main": {Size: 9000}}, time.Now().Add(time.Second), "main 2 9000 true")
}
