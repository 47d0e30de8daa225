package sqldb

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	addColumn = "ALTER TABLE t ADD m"
	// parseRows fails with an error that quotes a value.
	parseRows = "SELECT json_extract('{}', n) FROM t; " + addColumn
)

// deploy makes a revision with migrations live.
func (w *tenantWorld) deploy(migrations ...string) {
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		fn := *d.Functions[sites.Name]
		fn.Live = &perigee.Revision{ID: perigee.RevisionID(strings.Join(migrations, "\n")), Manifest: sites}
		d.Functions = map[string]*perigee.Function{sites.Name: &fn}
	})
}

// operate runs a statement as an operator, which migrates nothing.
func (w *tenantWorld) operate(on perigee.NodeID, name, sql string) string {
	w.t.Helper()
	conn := w.node(on).Connect(sites.Name, "tenants/"+name)
	defer conn.Close()
	resp := conn.Run(w.t.Context(), &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: sql}}})
	if resp.Error != nil {
		w.t.Fatalf("%s: %s: %v", name, sql, resp.Error)
	}
	return string(resp.Results[0].Rows)
}

func (w *tenantWorld) expectColumns(on perigee.NodeID, name string, want int) {
	w.t.Helper()
	if got := w.operate(on, name, "SELECT count(*) FROM pragma_table_info('t')"); got != fmt.Sprintf("[[%d]]", want) {
		w.t.Errorf("%s has %s columns, want %d", name, got, want)
	}
}

func (w *tenantWorld) progress(on perigee.NodeID, key group.Key) sqlapi.CellMigrations {
	w.t.Helper()
	c, err := w.node(on).MigrationProgress(w.t.Context(), key, "tenants")
	w.check(err)
	return c
}

func TestIdleTenantsAreMigratedAndFailuresReported(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		w.deploy(firstSQL)
		a := w.app("iad-1", firstSQL)
		for _, name := range []string{"acme", "bad", "worse"} {
			a.catalog("PUT", "/"+name, "201")
		}
		w.operate("iad-1", "bad", "INSERT INTO t VALUES ('private')")
		w.operate("iad-1", "worse", "INSERT INTO t VALUES ('private')")

		w.deploy(firstSQL, parseRows)
		time.Sleep(5 * time.Second)
		w.expectColumns("iad-1", "acme", 2)
		w.expectColumns("iad-1", "bad", 1)
		c := w.progress("iad-1", group.Main(sites.Name))
		if c.Databases != 3 || c.Behind != 2 || c.Failing != 2 || c.Unchecked != 0 {
			t.Fatalf("progress = %+v", c)
		}
		if f := c.Failures[0]; f.Name != "bad" || f.Migration != "2.sql:1" || !strings.Contains(f.Cause, "private") {
			t.Errorf("failure = %+v", f)
		}

		// A repair and an erasure end the failures at once.
		w.operate("iad-1", "bad", "DELETE FROM t")
		a.catalog("DELETE", "/worse", "200")
		time.Sleep(time.Second)
		w.expectColumns("iad-1", "bad", 2)
		if pending := w.node("iad-1").PendingMigrations(); len(pending) > 0 {
			t.Errorf("pending = %+v", pending)
		}

		// Neither writes nor a deploy with the same migrations cause any more work.
		b := w.node("iad-1").currentBackfills()[0]
		w.deploy(firstSQL, parseRows+";")
		time.Sleep(5 * time.Minute)
		w.app("iad-1").expect("acme", "INSERT INTO t VALUES (1, 2)", "")
		w.deploy(firstSQL, parseRows+";;")
		time.Sleep(5 * time.Second)
		if connections, _ := w.node("iad-1").Stats(); connections > 2 { // those of acme and the catalog
			t.Errorf("%d databases were opened", connections)
		}
		next := w.node("iad-1").startBackfills(w.View(), b.group, time.Now())
		b.mu.Lock()
		defer b.mu.Unlock()
		if !next.IsZero() || b.running || b.behind != nil || b.unchecked != nil || b.queue != nil {
			t.Errorf("next check at %v, backfill = %+v", next, b)
		}
	})
}

func TestTenantsThatArriveLaterAreMigrated(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.deploy(firstSQL)
		old := w.app("iad-1", firstSQL)
		old.catalog("PUT", "/acme", "201")
		file, err := w.administer("iad-1", AdminCommand{Database: "tenants/acme", Operation: Export})
		w.check(err)
		w.app("fra-1", firstSQL).catalog("PUT", "/near", "201")
		w.deploy(firstSQL, parseRows)
		time.Sleep(5 * time.Second)

		old.catalog("PUT", "/late", "201")
		_, err = w.administer("iad-1", AdminCommand{Database: "tenants/acme", Operation: Import, File: bytes.NewReader(file)})
		w.check(err)
		time.Sleep(5 * time.Second)
		w.expectColumns("iad-1", "late", 2)
		w.expectColumns("iad-1", "acme", 2)

		// The failure of a database moves with it.
		w.operate("iad-1", "acme", "BEGIN; INSERT INTO t (n) VALUES ('private'); DELETE FROM d1_migrations WHERE name = '2.sql'; COMMIT")
		time.Sleep(time.Second)
		from := w.find("acme").Cell
		w.check(w.move("acme", w.leaderOf("near")))
		time.Sleep(time.Second)
		if left, arrived := w.progress("iad-1", from), w.progress("iad-1", w.find("acme").Cell); left.Behind != 0 || arrived.Failing != 1 {
			t.Errorf("progress = %+v and %+v", left, arrived)
		}
	})
}

func TestMigrationResumesAfterFailoverAndKeepsCausesInJurisdiction(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.deploy(firstSQL)
		for _, name := range []string{"acme", "bad"} {
			w.app("fra-1", firstSQL).catalog("PUT", "/"+name+"?jurisdiction=eu", "201")
		}
		w.operate("fra-1", "bad", "INSERT INTO t VALUES ('private')")
		time.Sleep(time.Minute)

		cell, leader := w.find("bad").Cell, w.leaderOf("bad")
		w.Stop(leader)
		w.deploy(firstSQL, parseRows)
		time.Sleep(time.Minute)

		leader = w.leaderOf("bad")
		w.expectColumns(leader, "acme", 2)
		if c := w.progress(leader, cell); c.Failing != 1 || !strings.Contains(c.Failures[0].Cause, "private") {
			t.Errorf("progress within the jurisdiction = %+v", c)
		}
		for _, c := range []sqlapi.CellMigrations{w.progress("iad-1", cell), w.node(leader).PendingMigrations()[0].CellMigrations} {
			if c.Jurisdiction != "eu" || c.Failing != 1 || c.Failures[0] != (sqlapi.MigrationFailure{Name: "bad", Migration: "2.sql:1"}) {
				t.Errorf("progress for other places = %+v", c)
			}
		}
	})
}

func TestOperatorsStatementsStayWithinJurisdiction(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("fra-1", firstSQL).catalog("PUT", "/acme?jurisdiction=eu", "201")
		w.operate("fra-2", "acme", "SELECT * FROM t")

		conn := w.node("iad-1").Connect(sites.Name, "tenants/acme")
		defer conn.Close()
		resp := conn.Run(w.t.Context(), &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: "SELECT * FROM t"}}})
		if resp.Error == nil || resp.Error.Reason != sqlapi.Forbidden {
			t.Errorf("error = %+v", resp.Error)
		}
	})
}

// The clock is simulated, so the time is only that of round trips and pauses.
func TestMigrationsShareTheRoundTripsToDistantVoters(t *testing.T) {
	// 10,000 databases may take five minutes, of which computing and its pauses need a third.
	const tenants, timeForEach = 4 * maxBatchDatabases, 5 * time.Minute / 10_000 * 2 / 3
	withTenants(t, []perigee.NodeID{"iad-1", "fra-1", "lon-1"}, func(w *tenantWorld) {
		w.deploy(firstSQL)
		m := sites
		m.SQL = map[string]perigee.Database{"tenants": {Many: true}}
		a := w.app("iad-1")
		a.transport = w.node("iad-1").Transport(&perigee.Revision{ID: perigee.RevisionID(firstSQL), Manifest: m})
		for i := range tenants {
			a.catalog("PUT", fmt.Sprint("/t", i), "201")
		}

		w.deploy(firstSQL, addColumn)
		began := time.Now()
		for c := (sqlapi.CellMigrations{}); c.Databases-c.Unchecked-c.Behind < tenants && time.Since(began) < time.Minute; {
			c = w.progress("iad-1", group.Main(sites.Name))
		}
		if took := time.Since(began); took > tenants*timeForEach {
			t.Errorf("%d migrations took %v", tenants, took)
		}
		w.expectColumns("iad-1", "t0", 2)
	})
}
