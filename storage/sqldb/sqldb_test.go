package sqldb

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestTransactionEndsWithItsRequest(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	for i, node := range []perigee.NodeID{"fra", "ams"} {
		r := w.request(node)
		r.expect("PRAGMA foreign_keys = OFF; DELETE FROM t; BEGIN", "[]")
		if resp := r.expect("INSERT INTO t VALUES (1) RETURNING n", "[[1]]"); !resp.Transaction || len(resp.Pragmas) != 1 {
			t.Errorf("response = %+v", resp)
		}
		r.expect("SELECT count(*) FROM t", "[[1]]")
		r.expect("SELECT count(*), (SELECT * FROM pragma_foreign_keys) FROM t", "[[0,1]]", `"connection": "other"`)
		r.Close()

		next := w.request(node)
		next.expect("INSERT INTO t VALUES (2)", sqlapi.TransactionLost, `"transaction": true`)
		next.expect("ROLLBACK", "[]", `"transaction": true`)
		next.expect(fmt.Sprintf("INSERT INTO t VALUES (%d)", 10+i), "[]")
		next.expect("SELECT n, last_insert_rowid() FROM t", fmt.Sprintf("[[%d,1]]", 10+i))
		next.expect(`PRAGMA "user_version" = 3`, "[]") // its keywords do not show that it writes
		next.expect("PRAGMA user_version", "[[3]]")
	}
	if got, _ := w.request("fra").post(`{"statement": []}`); !strings.HasPrefix(got, sqlapi.Invalid) {
		t.Errorf("an unknown field: %s", got)
	}
}

func TestLostResponseNeverAppliesAWriteTwice(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	r := w.request("ams")
	lose := func(sql, want string) {
		t.Helper()
		w.loseResponse.Store(true)
		r.expect(sql, want)
	}
	lose("INSERT INTO t VALUES (random())", sqlapi.UnknownOutcome)
	lose("SELECT count(*) FROM t", "[[1]]")

	lose("BEGIN", "[]")
	lose("INSERT INTO t VALUES (2)", sqlapi.TransactionLost)
	r.expect("INSERT INTO t VALUES (3)", sqlapi.TransactionLost)
	r.expect("COMMIT", sqlapi.TransactionLost)

	r.expect("BEGIN; INSERT INTO t VALUES (4)", "[]")
	lose("COMMIT", "[]")
	r.expect("SELECT count(*), sum(n = 4) FROM t", "[[2,1]]")

	// A second run would report a violated constraint, or add a row.
	lose("INSERT INTO t VALUES (5)", sqlapi.UnknownOutcome)
	lose("DELETE FROM t WHERE n = 6; INSERT INTO t VALUES (random()); INSERT INTO t VALUES (6)", sqlapi.UnknownOutcome)
	r.expect("SELECT count(*) FROM t", "[[5]]")
}

func TestWriteThatNeverArrivedIsRepeated(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	r := w.request("ams")
	w.loseRequest.Store(true)
	r.expect("INSERT INTO t VALUES (1); INSERT INTO t VALUES (2) RETURNING n", "[[2]]")

	r.expect("BEGIN; INSERT INTO t VALUES (3)", "[]")
	w.loseRequest.Store(true)
	r.expect("COMMIT", "[]")

	r.expect("BEGIN; INSERT INTO t VALUES (4)", "[]")
	w.nodes["fra"].Close() // a new primary has no sessions either
	w.loseRequest.Store(true)
	r.expect("COMMIT", sqlapi.TransactionLost)
	r.expect("SELECT n FROM t ORDER BY n", "[[1],[2],[3]]")
}

// The real primary would keep the write lock of a transaction that its caller has given up.
func TestOnlyThePrimaryDeclaresATransactionLost(t *testing.T) {
	w := newWorld(t, "fra", "ams", "par")
	w.AwaitMajority("shop")
	follower := w.nodes["ams"]
	g := follower.cfg.Groups.ReplicaOf(w.View(), "shop")
	for _, head := range []callHead{{Token: "a", Resume: true}, {Token: "a", Close: true}} {
		reply, err := follower.runOnPrimary(t.Context(), g, sqlrun.Key{Function: "shop", Database: "main"}, &call{callHead: head})
		if !errors.Is(err, replica.ErrNotLeader) {
			t.Errorf("%+v: %+v, %v", head, reply, err)
		}
	}
}

func TestWriterThatWaitsForTheLockFollowsThePrimary(t *testing.T) {
	w := newWorld(t, "fra", "ams", "par")
	w.AwaitMajority("shop")
	fra := w.nodes["fra"]
	g := fra.cfg.Groups.ReplicaOf(w.View(), "shop")
	holder := fra.cfg.Files.Open(g, "main", pagedb.Options{IdleTimeout: -1, Timeout: -1})
	if err := holder.Begin(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	defer holder.End()
	result := make(chan error, 1)
	go func() {
		result <- fra.cfg.Files.Open(g, "main", pagedb.Options{LockTimeout: time.Minute}).Begin(t.Context(), true)
	}()
	poll.NoError(t, time.Minute, "another primary", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		g.Resign(ctx)
		if len(result) == 0 {
			return errors.New("the writer still waits")
		}
		return nil
	})
	if err := <-result; !errors.Is(err, replica.ErrNotLeader) {
		t.Errorf("the writer got %v", err)
	}
}

func TestWriteIsRefusedIfItsReceiptMayBeForgotten(t *testing.T) {
	w := newWorld(t, "fra")
	request := &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: "INSERT INTO t VALUES (1)"}}}
	head := callHead{Write: true, MayCommit: true, Receipt: store.NewRequestID(time.Now().Add(-store.RequestLifetime))}
	if r, _ := w.nodes["fra"].Connect("shop", "main").send(t.Context(), head, request, nil); r.Reason != sqlapi.Unavailable {
		t.Errorf("the reply is %s", r.body)
	}
	w.request("fra").expect("SELECT count(*) FROM t", "[[0]]")
}

func TestStatementsUseTheCallersFuelAndTime(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	const endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n"
	for _, node := range []perigee.NodeID{"fra", "ams"} {
		r := w.request(node)
		r.Settle(9e6, 4e6)
		r.expect(endless, "limit: interrupted: the statement has used up")
		if fuel := r.Settle(0, 0); fuel < 5e6 || fuel > 6e6 || r.Computed() == 0 {
			t.Errorf("on %s, the guest pays %d fuel and %v", node, fuel, r.Computed())
		}
		base, got, fuel := r.ctx, "", int64(0)
		for _, timeout := range []time.Duration{50 * time.Millisecond, 4 * time.Second} { // the first may pass before the statement starts
			ctx, cancel := context.WithTimeout(base, timeout)
			r.ctx = ctx
			got, _ = r.run(endless)
			cancel()
			if fuel = r.Settle(0, 0); fuel != 0 {
				break
			}
		}
		if strings.HasPrefix(got, "[") || fuel == 0 {
			t.Errorf("on %s, a statement that reached the deadline was free: %s", node, got)
		}
	}
}

func TestSlowCallFromAnotherNodeGetsItsAnswer(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	holder := w.request("fra")
	holder.expect("BEGIN", "[]")
	time.AfterFunc(slowCall+200*time.Millisecond, holder.Close)
	w.request("ams").expect("INSERT INTO t VALUES (1) RETURNING n", "[[1]]")
}

func TestPlannedMoveFailsNoTransaction(t *testing.T) {
	w := newWorld(t, "fra", "ams", "cdg")
	w.AwaitMajority("shop")
	w.request("fra").expect("INSERT INTO t VALUES (0)", "[]")
	var acknowledged atomic.Int64
	var stop atomic.Bool
	var clients sync.WaitGroup
	for node := range w.nodes {
		clients.Go(func() {
			for ; !stop.Load() && !t.Failed(); time.Sleep(5 * time.Millisecond) {
				r := w.request(node)
				r.expect("UPDATE t SET n = n + 1", "[]")
				r.expect("BEGIN", "[]")
				before, _ := r.run("SELECT n FROM t")
				r.expect("UPDATE t SET n = 1 + "+strings.Trim(before, "[]"), "[]")
				r.expect("COMMIT", "[]")
				acknowledged.Add(2)
				r.Close()
			}
		})
	}
	for _, to := range []perigee.NodeID{"ams", "cdg"} {
		before := acknowledged.Load()
		poll.Until(t, "more writes", func() bool { return acknowledged.Load() > before+10 || t.Failed() })
		if err := w.nodes["fra"].state.Groups.Move(t.Context(), group.KeyNamed("shop"), to); err != nil {
			t.Error(err)
		}
	}
	stop.Store(true)
	clients.Wait()
	w.request("fra").expect("SELECT n FROM t", fmt.Sprintf("[[%d]]", acknowledged.Load()))
}

func TestSessionReadsLocallyButNeverBehindItsBookmark(t *testing.T) {
	w := newWorld(t, "fra", "ams", "cdg")
	w.AwaitMajority("shop")
	const count, replica = "SELECT count(*) FROM t", `"replica": true`
	poll.Until(t, "a local read", func() bool {
		_, resp := w.request("ams").run(count, replica)
		return resp.Error == nil && !resp.Primary
	})
	for i := range 20 {
		written := w.request("fra").expect(fmt.Sprintf("INSERT INTO t VALUES (%d)", i), "[]", replica)
		if read := w.request("ams").expect(count, fmt.Sprintf("[[%d]]", i+1), replica, fmt.Sprintf(`"bookmark": %q`, written.Bookmark)); read.Bookmark != written.Bookmark {
			t.Errorf("the bookmark went from %s to %s", written.Bookmark, read.Bookmark)
		}
	}
	for _, bookmark := range []string{"invalid", "ffffffffffffffff-0000000000000001"} {
		if !w.request("ams").expect(count, "[[20]]", replica, fmt.Sprintf(`"bookmark": %q`, bookmark)).Primary {
			t.Errorf("a replica has accepted the bookmark %s", bookmark)
		}
	}
	w.request("ams").expect(`PRAGMA "user_version" = 1`, "[]", replica)
}

func borrower(name string) *perigee.Manifest {
	return &perigee.Manifest{Name: name, SQL: map[string]perigee.Database{"main": {Function: "shop"}}}
}

func TestOtherFunctionNeedsConsentAndAnAllowedNode(t *testing.T) {
	w := newWorld(t, "fra", "iad")
	w.requestOf(borrower("report-daily"), "fra").expect("INSERT INTO t VALUES (1) RETURNING n", "[[1]]")
	w.requestOf(borrower("blog"), "fra").expect("SELECT * FROM t", "forbidden: shop does not let blog")
	w.requestOf(borrower("report-daily"), "iad").expect("SELECT * FROM t", "forbidden: the database main may not be used on iad")
	w.requestOf(&perigee.Manifest{Name: "shop"}, "fra").expect("SELECT * FROM t", sqlapi.NotFound)
	if resp := w.nodes["iad"].Connect("shop", "main").Run(t.Context(), &sqlapi.Request{}); resp.Error == nil || resp.Error.Reason != sqlapi.Forbidden {
		t.Errorf("an operator on a forbidden node got %+v", resp)
	}
}

func TestDeployNeverGetsAnUnexpectedEmptyDatabase(t *testing.T) {
	declare := func(function, name string, d perigee.Database) *perigee.Manifest {
		return &perigee.Manifest{Name: function, SQL: map[string]perigee.Database{name: d}}
	}
	for _, tt := range []struct {
		m    *perigee.Manifest
		node perigee.NodeID
		want string
	}{
		{&shop, "fra", ""},
		{declare("report-a", "other", perigee.Database{ID: "one", Function: "shop"}), "fra", ""},
		{declare("blog", "main", perigee.Database{ID: "two"}), "fra", ""},
		{declare("blog", "main", perigee.Database{ID: "one"}), "fra", "belongs to shop"},
		{declare("shop", "renamed", perigee.Database{ID: "one"}), "fra", "is stored as main"},
		{declare("blog", "main", perigee.Database{Function: "gone"}), "fra", "not deployed"},
		{borrower("blog"), "fra", "allowed_functions"},
		{borrower("report-a"), "iad", "may not be used on iad"},
	} {
		if err := group.CheckDeployedStores(newView("fra", "iad"), tt.m, []perigee.NodeID{tt.node}); (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s %v: %v", tt.m.Name, tt.m.SQL, err)
		}
	}
}

func TestMigrationsApplyOnceAndCompletelyOrNotAtAll(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	all := []sqlapi.Migration{
		{Name: "1.sql", SQL: "BEGIN TRANSACTION;\r\nCREATE TABLE parent(id INTEGER PRIMARY KEY, x);\r\nCREATE TABLE child(id REFERENCES parent ON DELETE CASCADE);\r\n" +
			"CREATE TABLE odd(x REFERENCES parent(x)); INSERT INTO parent VALUES (1, 1); INSERT INTO child VALUES (1);\r\nCOMMIT;\r\n"},
		{Name: "2.sql", SQL: "PRAGMA foreign_keys=ON; CREATE TABLE new(id INTEGER PRIMARY KEY, x); INSERT INTO new SELECT * FROM parent; DROP TABLE parent; ALTER TABLE new RENAME TO parent"},
		{Name: "3.sql", SQL: "-- nothing"},
	}
	var applied atomic.Int64
	var deploys sync.WaitGroup
	for _, n := range w.nodes {
		deploys.Go(func() {
			report, err := n.Migrate(t.Context(), "shop", "main", "", all)
			applied.Add(int64(len(report.Applied)))
			if err != nil || (len(report.Applied) > 0 && report.Before == "") {
				t.Errorf("report = %+v, %v", report, err)
			}
		})
	}
	deploys.Wait()
	for sql, want := range map[string]string{
		"SELECT 1;\n\nINSERT INTO t VALUES (1), (1)": "5.sql:3: UNIQUE constraint failed",
		"SELECT 1;\nSELECT 1,\n FROM t":              "5.sql:3: near",
		"DELETE FROM parent":                         "rows of child refer to missing rows of parent",
		"ROLLBACK; INSERT INTO t VALUES (5)":         "cannot contain ROLLBACK",
		"BEGIN\nINSERT INTO t VALUES (5); COMMIT":    "expected a semicolon",
	} {
		_, err := w.nodes["ams"].Migrate(t.Context(), "shop", "main", "", append(all[:3:3], sqlapi.Migration{Name: "4.sql", SQL: "INSERT INTO t VALUES (4)"}, sqlapi.Migration{Name: "5.sql", SQL: sql}))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", sql, err)
		}
	}
	w.request("fra").expect("SELECT (SELECT count(*) FROM child), (SELECT count(*) FROM t), group_concat(name) FROM d1_migrations", `[[1,0,"1.sql,2.sql,3.sql"]]`)
	if applied.Load() != 3 {
		t.Errorf("%d migrations were applied", applied.Load())
	}
}
