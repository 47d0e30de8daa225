package sqldb

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

func TestOrdinaryDatabaseRefusesAJurisdiction(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		a := w.app("iad-1", firstSQL)
		for path, body := range map[string]string{
			"/run":         `{"statements": [{"sql": "SELECT 1"}]}`,
			"/v2/pipeline": `{"requests": [{"type": "execute", "stmt": {"sql": "SELECT 1"}}, {"type": "close"}]}`,
		} {
			if got := a.do("POST", "http://main.sql.internal"+path+"?jurisdiction=eu", body); !strings.Contains(got, "only the database of a tenant") {
				w.t.Errorf("%s: %s", path, got)
			}
		}
	})
}

func TestCatalogCreatesListsAndLimitsTenants(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		a := w.app("iad-1", firstSQL)
		a.catalog("GET", "", `200 {"databases":[]}`)
		a.expect("acme", "CREATE TABLE x (n)", "not_found")
		a.catalog("GET", "/acme", "404 ")
		a.catalog("DELETE", "/acme", "404 ")
		for _, name := range []string{"Acme", "-a", "a-", "a.b", strings.Repeat("a", 64)} {
			a.catalog("PUT", "/"+name, "400 ", "invalid tenant name")
			a.expect(name, "SELECT 1", "invalid: invalid tenant name")
		}
		a.catalog("PUT", "/acme?jurisdiction=mars", "400 ", "unknown jurisdiction")
		a.catalog("PUT", "/acme?jurisdiction=eu", "403 ", "needs a running node")

		for _, name := range []string{"c_3", "acme", "b-2"} {
			a.catalog("PUT", "/"+name, `201 {"name":"`+name+`","created":"2000-`)
			a.expect(name, "INSERT INTO t VALUES ('"+name+"'); SELECT * FROM t", `[["`+name+`"]]`)
		}
		a.catalog("PUT", "/acme", `200 {"name":"acme"`)
		a.catalog("PUT", "/acme?jurisdiction=eu", "409 ", `"reason":"conflict"`)
		a.catalog("PUT", "/d", "413 ", "max_databases")
		a.catalog("GET", "?limit=2", `"name":"acme"`, `"name":"b-2"`, `"next":"b-2"`)
		a.catalog("GET", "?after=b-2", `[{"name":"c_3"`, `Z"}]}`)
		a.catalog("GET", "?limit=0", "400 ")

		a.catalog("DELETE", "/c_3", "200 ")
		a.catalog("PUT", "/d", "201 ")
		a.expect("d", "INSERT INTO t VALUES (zeroblob(2000000))", "limit")

		// The catalog is not open to statements, and libSQL clients reach a tenant.
		if got := a.do("POST", "http://tenants.sql.internal/run", `{"statements": [{"sql": "SELECT 1"}]}`); !strings.HasPrefix(got, "400 ") {
			w.t.Errorf("a statement in the catalog: %s", got)
		}
		pipeline := `{"requests": [{"type": "execute", "stmt": {"sql": "SELECT * FROM t"}}, {"type": "close"}]}`
		if got := a.do("POST", "http://b-2.tenants.sql.internal/v2/pipeline", pipeline); !strings.Contains(got, `"value":"b-2"`) {
			w.t.Errorf("Hrana: %s", got)
		}
	})
}

func TestTenantWithoutMigrationsStartsEmpty(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		a := w.app("iad-1")
		a.catalog("PUT", "/acme", "201 ")
		a.expect("acme", "CREATE TABLE t (n); SELECT count(*) FROM t", "[[0]]")
	})
}

func TestTenantIsMigratedBeforeUse(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		old := w.app("iad-1", firstSQL)
		for _, name := range []string{"good", "bad"} {
			old.catalog("PUT", "/"+name, "201 ")
		}
		old.expect("bad", "INSERT INTO t VALUES (1), (1)", "[]")

		next := w.app("iad-1", firstSQL, "CREATE TABLE u (n)", "CREATE UNIQUE INDEX once ON t (n)")
		next.expect("good", "SELECT count(*) FROM u", "[[0]]")
		next.expect("bad", "INSERT INTO t VALUES (2)", "SQLITE_ERROR: migrate the database tenants/bad: 3.sql:1: UNIQUE constraint failed")
		old.expect("bad", "SELECT count(*), (SELECT count(*) FROM sqlite_schema WHERE name = 'u') FROM t", "[[2,0]]")

		operate := func(name, sql string) {
			conn := w.node("iad-1").Connect("sites", "tenants/"+name)
			defer conn.Close()
			if resp := conn.Run(w.t.Context(), &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: sql}}}); resp.Error != nil {
				w.t.Errorf("%s: %v", sql, resp.Error)
			}
		}
		operate("bad", "DELETE FROM t")
		next.expect("bad", "SELECT count(*) FROM u", "[[0]]")

		// The caller remembers that the database was migrated, and must notice when it goes back.
		operate("good", "DROP TABLE u; DELETE FROM d1_migrations WHERE name = '2.sql'")
		next.expect("good", "INSERT INTO u VALUES (1); SELECT count(*) FROM u", "[[1]]")
	})
}

func TestDeployOnlyTriesMigrationsOfTenants(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		deploy := func(migrations string) error {
			files, _ := migrationsInID(w.t.Context(), &perigee.Revision{ID: perigee.RevisionID(migrations)})
			dir, _ := fs.Sub(files, "tenants")
			_, err := w.node("iad-1").MigrateRevision(w.t.Context(), &sites, "tenants", dir)
			return err
		}
		w.check(deploy(firstSQL))
		a := w.app("iad-1", firstSQL)
		a.catalog("PUT", "/acme", "201 ")

		w.check(deploy(firstSQL + "\nBEGIN; CREATE TABLE u (n); COMMIT;"))
		w.check(deploy(firstSQL + "\nCREATE TABLE u (n)"))
		a.expect("acme", "SELECT count(*) FROM d1_migrations", "[[1]]")
		if err := deploy(firstSQL + "\nDROP TABLE missing"); err == nil || !strings.Contains(err.Error(), "2.sql:1: no such table") {
			w.t.Errorf("a deploy with a faulty migration: %v", err)
		}
	})
}

func TestTenantStartsNearItsCreator(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		a := w.app("fra-2", firstSQL)
		a.catalog("PUT", "/acme", "201 ")
		a.expect("acme", "SELECT count(*) FROM t", "[[0]]")
		w.AwaitMajority(w.find("acme").Cell.String())

		began := time.Now() // the clock is simulated
		a.expect("acme", "INSERT INTO t VALUES (1)", "[]")
		a.expect("acme", "SELECT * FROM t", "[[1]]")
		if took := time.Since(began); took >= 2*oceanDelay {
			w.t.Errorf("a write and a read took %v, which includes a long round trip", took)
		}

		// The catalog is not needed for a database that this node knows.
		for _, id := range twoContinents[:3] {
			w.Stop(id)
		}
		a.expect("acme", "INSERT INTO t VALUES (2); SELECT count(*) FROM t", "[[2]]")
	})
}

func TestErasedTenantIsNotRevivedByStaleCache(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		owner, stale := w.app("iad-1", firstSQL), w.app("fra-1", firstSQL)
		owner.catalog("PUT", "/acme?jurisdiction=eu", "201 ")
		stale.expect("acme", "INSERT INTO t VALUES ('old')", "[]")
		owner.catalog("DELETE", "/acme", "200 ")
		stale.expect("acme", "CREATE TABLE IF NOT EXISTS t (n)", "not_found")
		if n := w.storedObjects(); n != 0 {
			w.t.Errorf("%d databases are stored after the erasure", n)
		}

		owner.catalog("PUT", "/acme?jurisdiction=eu", "201 ")
		stale.expect("acme?jurisdiction=eu", "SELECT count(*) FROM t", "[[0]]")
		owner.catalog("DELETE", "/acme", "200 ")
		owner.catalog("PUT", "/acme", "201 ")
		stale.expect("acme?jurisdiction=eu", "INSERT INTO t VALUES ('must stay in the EU')", "conflict")
		stale.expect("acme", "SELECT count(*) FROM t", "[[0]]")
	})
}

func TestConcurrentCreationsGiveOneDatabase(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("fra-1", firstSQL).catalog("PUT", "/first?jurisdiction=eu", "201 ") // so that no creator waits for a cell

		var creators sync.WaitGroup
		statuses := make([]string, len(twoContinents))
		for i, id := range twoContinents {
			creators.Go(func() {
				query := []string{"", "?jurisdiction=eu"}[i%2]
				statuses[i] = w.app(id, firstSQL).do("PUT", "http://tenants.sql.internal/names/acme"+query, "")[:3]
			})
		}
		creators.Wait()

		slices.Sort(statuses)
		if got := strings.Join(statuses, " "); got != "200 200 201 409 409 409" || w.storedObjects() != 2 {
			w.t.Errorf("the statuses are %s, with %d databases", got, w.storedObjects())
		}
	})
}

func TestJurisdictionKeepsRowsOffOtherDisks(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		const planted = "planted-in-the-EU"
		a := w.app("iad-2", firstSQL)
		a.catalog("PUT", "/acme?jurisdiction=eu", "201 ", `"jurisdiction":"eu"`)
		a.expect("acme?jurisdiction=eu", "INSERT INTO t VALUES ('"+planted+"')", "[]")
		a.expect("acme?jurisdiction=fedramp", "SELECT * FROM t", "conflict")

		w.AwaitMajority(w.find("acme").Cell.String())
		w.Stop(w.leaderOf("acme"))
		a.expect("acme", "UPDATE t SET n = n || n; SELECT count(*) FROM t", "[[1]]")
		time.Sleep(time.Minute)

		holders := map[string]bool{}
		w.check(filepath.WalkDir(w.Dir, func(path string, _ fs.DirEntry, _ error) error {
			if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(planted)) {
				holders[strings.TrimPrefix(path, w.Dir)[1:4]] = true
			}
			return nil
		}))
		if !holders["fra"] || holders["iad"] {
			w.t.Errorf("the regions with the value are %v", holders)
		}
	})
}

func TestHranaChecksTheJurisdiction(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		a := w.app("fra-1", firstSQL)
		a.catalog("PUT", "/acme?jurisdiction=eu", "201 ")
		a.catalog("PUT", "/bell", "201 ")

		const pipeline = `{"requests": [{"type": "execute", "stmt": {"sql": "INSERT INTO t VALUES (1)"}}, {"type": "close"}]}`
		for name, want := range map[string]string{"acme": `"affected_row_count":1`, "bell": "exists with no jurisdiction"} {
			if got := a.do("POST", "http://"+name+".tenants.sql.internal/v2/pipeline?jurisdiction=eu", pipeline); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s", name, got, want)
			}
		}
		a.expect("bell", "SELECT * FROM t", "[]")
	})
}

func TestRequestPlacedForAnErasedTenantCannotUseOneWithAJurisdiction(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		outside, inside := w.app("iad-2", firstSQL), w.app("fra-1", firstSQL)
		outside.placedFor, inside.placedFor = "tenants/acme", "tenants/acme"
		inside.catalog("PUT", "/acme", "201 ")
		outside.expect("acme", "SELECT * FROM t", "[]")

		inside.catalog("DELETE", "/acme", "200 ")
		inside.catalog("PUT", "/acme?jurisdiction=eu", "201 ")
		outside.expect("acme", "INSERT INTO t VALUES (1)", "unavailable: the database tenants/acme has been created again")
		inside.expect("acme", "SELECT * FROM t", "[]")

		// The calls of a container or a resident instance do not say which request they are for.
		container, python := w.app("iad-2", firstSQL), w.fileApp("iad-2", firstSQL)
		end := w.node("iad-2").BeginRequest(reqctx.WithDatabase(t.Context(), sites.Name, "tenants/acme"), sites.Name)
		container.expect("acme", "INSERT INTO t VALUES (1)", "unavailable: the database tenants/acme has been created again")
		python.expect("acme", "INSERT INTO t VALUES (1)", "has been created again")
		end()
		container.expect("acme", "SELECT * FROM t", "[]")
	})
}

// keepWriting inserts distinct numbers from some nodes, and checks the database once disturb has returned.
func (w *tenantWorld) keepWriting(from []perigee.NodeID, mayFail bool, disturb func()) {
	var writers sync.WaitGroup
	var next atomic.Int64
	var stop atomic.Bool
	var outcomes sync.Map
	for _, id := range from {
		a := w.app(id, firstSQL)
		writers.Go(func() {
			for !stop.Load() {
				n := next.Add(1)
				outcomes.Store(n, a.run("acme", fmt.Sprintf("INSERT INTO t VALUES (%d)", n)))
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	time.Sleep(time.Second)
	disturb()
	time.Sleep(time.Second)
	stop.Store(true)
	writers.Wait()

	rows := w.app(from[0], firstSQL).run("acme", "SELECT n FROM t")
	for n, outcome := range outcomes.Range {
		copies, isUnknown := strings.Count(rows, fmt.Sprintf("[%d]", n)), strings.HasPrefix(outcome.(string), sqlapi.UnknownOutcome)
		switch {
		case outcome == "[]" && copies == 1:
		case mayFail && isUnknown && copies <= 1:
		default:
			w.t.Errorf("write %d has the outcome %s, and is stored %d times", n, outcome, copies)
		}
	}
}

func TestTenantMovesUnderWrites(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("iad-1", firstSQL).catalog("PUT", "/acme", "201 ")
		w.keepWriting([]perigee.NodeID{"iad-1", "iad-2", "fra-1", "fra-3"}, false, func() {
			for _, anchor := range []perigee.NodeID{"fra-1", "iad-1", "fra-2", "fra-1"} {
				err := w.move("acme", anchor)
				for attempts := 1; err != nil && attempts < 5; attempts++ { // a write may slip in before the seal
					err = w.move("acme", anchor)
				}
				if leader := w.leaderOf("acme"); err != nil || leader[:3] != anchor[:3] {
					w.t.Errorf("after a move to %s, the leader is %s: %v", anchor, leader, err)
				}
				time.Sleep(300 * time.Millisecond)
			}
		})
	})
}

func TestTenantSurvivesDeathOfLeader(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("fra-1", firstSQL).catalog("PUT", "/acme", "201 ")
		w.AwaitMajority(w.find("acme").Cell.String())
		leader := w.leaderOf("acme")
		others := slices.DeleteFunc(slices.Clone(twoContinents[2:]), func(id perigee.NodeID) bool { return id == leader })
		w.keepWriting(others, true, func() {
			w.Stop(leader)
			time.Sleep(5 * time.Second)
		})
	})
}

func TestWriteWithUnknownOutcomeIsNotRepeatedAfterMove(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("iad-1", firstSQL).catalog("PUT", "/acme", "201 ")
		a := w.app("fra-3", firstSQL)
		a.expect("acme", "SELECT count(*) FROM t", "[[0]]")

		var lost atomic.Bool
		w.intercept.Store(new(func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			resp, err := next.RoundTrip(r)
			if err != nil || !strings.HasPrefix(r.URL.Path, "/sql/") || lost.Swap(true) {
				return resp, err
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
			return nil, errors.Join(errors.New("the connection was lost"), w.move("acme", "fra-1"))
		}))
		a.expect("acme", "INSERT INTO t VALUES (1)", sqlapi.UnknownOutcome)
		a.expect("acme", "SELECT count(*) FROM t", "[[1]]")
		if leader := w.leaderOf("acme"); leader[:3] != "fra" {
			w.t.Errorf("the database has not moved, and is on %s", leader)
		}
	})
}

func TestMoveWaitsForTransactionOfTenant(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("fra-1", firstSQL).catalog("PUT", "/acme", "201 ")
		a := w.app("iad-2", firstSQL).inOneRequest()
		a.expect("acme", "BEGIN; INSERT INTO t VALUES (1)", "[]")

		moved := make(chan error)
		go func() { moved <- w.move("acme", "iad-1") }()
		time.Sleep(6 * time.Second) // longer than a transaction lasts without heartbeats
		began := time.Now()
		w.app("fra-2", firstSQL).expect("acme", "SELECT count(*) FROM t", "[[0]]")
		if took := time.Since(began); took > time.Second {
			w.t.Errorf("a read has waited %v for the move", took)
		}
		a.expect("acme", "INSERT INTO t VALUES (2)", "[]")
		a.expect("acme", "COMMIT", "[]")
		w.check(<-moved)
		a.expect("acme", "SELECT sum(n) FROM t", "[[3]]")
	})
}

func TestInterruptedCreationAndErasureAreCleanedUp(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		a, s := w.app("iad-1", firstSQL), w.node("iad-1")
		a.catalog("PUT", "/kept", "201 ")
		a.catalog("PUT", "/erased", "201 ")
		mark := sqlapi.Statement{SQL: "UPDATE " + tenant.CatalogTable + " SET state = 'erasing' WHERE name = 'erased'"}
		if resp := s.queryCatalog(w.t.Context(), siteSet, []sqlapi.Statement{mark}); resp.Error != nil {
			w.t.Fatal(resp.Error)
		}

		crash := errors.New("the node has crashed")
		_, _, err := s.Catalog().Create(w.t.Context(), tenant.Creation{
			Target: tenant.Target{Set: siteSet, Name: "half"},
			Limit:  3,
			Initialize: func(ctx context.Context, target tenant.Target) error {
				_, _, err := a.transport.tenants["tenants"].migrate(ctx, target, true)
				return errors.Join(err, crash)
			},
		})
		if !errors.Is(err, crash) || w.storedObjects() != 3 {
			w.t.Fatalf("Create returned %v, with %d databases", err, w.storedObjects())
		}
		a.expect("half", "SELECT 1", "not_found")

		time.Sleep(5 * time.Minute)
		if n := w.storedObjects(); n != 1 {
			w.t.Errorf("%d databases are stored, want 1", n)
		}
		a.expect("kept", "SELECT count(*) FROM t", "[[0]]")
		a.catalog("PUT", "/b", "201 ")
		a.catalog("PUT", "/c", "201 ")
	})
}

func TestOperatorExportsImportsAndRestoresOneTenant(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		old, a := w.app("fra-1", firstSQL), w.app("iad-2", firstSQL, "CREATE TABLE u (n)")
		old.catalog("PUT", "/acme?jurisdiction=eu", "201 ")
		old.expect("acme", "INSERT INTO t VALUES ('exported')", "[]")
		const remote = "fra-3" // it is within the jurisdiction, but does not lead
		file, err := w.administer(remote, AdminCommand{Database: "tenants/acme", Operation: Export})
		w.check(err)

		// The imported file lacks a migration that the app has seen in the database.
		a.expect("acme", "INSERT INTO u VALUES (1); UPDATE t SET n = 'replaced'", "[]")
		result, err := w.administer(remote, AdminCommand{Database: "tenants/acme", Operation: Import, File: bytes.NewReader(file)})
		w.check(err)
		a.expect("acme", "SELECT n, (SELECT count(*) FROM u) FROM t", `[["exported",0]]`)

		// The history and its bookmarks are those of the tenant.
		var imported sqlapi.Replacement
		w.check(json.Unmarshal(result, &imported))
		_, err = w.administer("fra-1", AdminCommand{Database: "tenants/acme", Operation: Restore, At: imported.Before})
		w.check(err)
		a.expect("acme", "SELECT n, (SELECT count(*) FROM u) FROM t", `[["replaced",1]]`)

		for want, c := range map[string]AdminCommand{
			"outside the jurisdiction":   {Database: "tenants/acme", Operation: Export},
			"has not been created":       {Database: "tenants/other", Operation: Import, File: bytes.NewReader(file)},
			"a database for each tenant": {Database: "tenants", Operation: Import, File: bytes.NewReader(file)},
		} {
			if _, err := w.administer("iad-1", c); err == nil || !strings.Contains(err.Error(), want) {
				w.t.Errorf("%s of %s: %v, want %s", c.Operation, c.Database, err, want)
			}
		}
	})
}

func TestTenantsDoNotShareTheCachesOfConnections(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		m := sites
		m.SQL = map[string]perigee.Database{"tenants": {Many: true}}
		a := w.app("iad-1")
		a.transport = w.node("iad-1").Transport(&perigee.Revision{Manifest: m})

		// The same statement finds its table on another page in each database.
		for i := range warmConnections + 3 {
			name := fmt.Sprint("t", i)
			a.catalog("PUT", "/"+name, "201 ")
			tables := []string{"CREATE TABLE other (n);", "CREATE VIRTUAL TABLE t USING fts5(n);"}
			a.expect(name, fmt.Sprintf("%s %s INSERT INTO t VALUES ('tea %d')", tables[i%2], tables[1-i%2], i), "[]")
		}
		for i := range warmConnections + 3 {
			a.expect(fmt.Sprint("t", i), "SELECT n FROM t WHERE t MATCH 'tea'", fmt.Sprintf(`[["tea %d"]]`, i))
		}
	})
}

func TestLocatingATenantWithAJurisdictionAsksOnlyTheCatalog(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("fra-1", firstSQL).catalog("PUT", "/acme?jurisdiction=eu", "201 ")

		began := time.Now() // the clock is simulated
		p, err := w.node("iad-2").Catalog().Locate(w.t.Context(), tenant.Target{Set: siteSet, Name: "acme"})
		w.check(err)
		if took := time.Since(began); took >= oceanDelay || p.Cell != w.find("acme").Cell {
			w.t.Errorf("the database was located in %v after %v", p.Cell, took)
		}
	})
}
