package sqldb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

func TestFailingMigrationIsNotRunForEachCall(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		old, next := w.app("iad-1", firstSQL), w.app("fra-3", firstSQL, "CREATE UNIQUE INDEX once ON t (n)")
		old.catalog("PUT", "/acme", "201 ")
		old.expect("acme", "INSERT INTO t VALUES (1), (1)", "[]")

		var calls atomic.Int64
		w.intercept.Store(new(func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			if strings.HasPrefix(r.URL.Path, "/sql/") && r.Header.Get("From") == "fra-3" {
				calls.Add(1)
			}
			return next.RoundTrip(r)
		}))
		runsMigration := func() bool {
			calls.Store(0)
			next.expect("acme", "SELECT * FROM t", "SQLITE_ERROR: migrate the database tenants/acme: 2.sql:1: UNIQUE constraint failed")
			defer time.Sleep(100 * time.Millisecond) // the rollback is sent in the background
			return calls.Load() > 1
		}

		if !runsMigration() || runsMigration() || runsMigration() {
			w.t.Error("only the first call should have run the migration")
		}
		old.expect("acme", "INSERT INTO t VALUES (2)", "[]")
		if runsMigration() {
			w.t.Error("a write of the earlier revision has ended the pause at once")
		}
		time.Sleep(2 * time.Minute)
		if !runsMigration() {
			w.t.Error("the migration was not tried again")
		}

		old.expect("acme", "DELETE FROM t", "[]")
		time.Sleep(3 * time.Second)
		next.expect("acme", "SELECT count(*) FROM d1_migrations", "[[2]]")
	})
}

func TestStoredDataKeepsTheKeyMany(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		s := w.node("iad-1")
		w.app("iad-1", firstSQL).catalog("PUT", "/acme", "201 ")
		conn := s.Connect("sites", "plain")
		defer conn.Close()
		if resp := conn.Run(w.t.Context(), &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: firstSQL}}}); resp.Error != nil {
			w.t.Fatal(resp.Error)
		}

		type declaration struct {
			name string
			many bool
		}
		for declared, want := range map[declaration]error{
			{"tenants", true}:  nil,
			{"tenants", false}: ErrHidesData,
			{"plain", true}:    ErrHidesData,
			{"plain", false}:   nil,
			{"new", true}:      nil,
			{"new", false}:     nil,
		} {
			m := &perigee.Manifest{Name: "sites", SQL: map[string]perigee.Database{declared.name: {Many: declared.many}}}
			if err := s.CheckStored(w.t.Context(), m, declared.name); !errors.Is(err, want) {
				w.t.Errorf("%+v: %v, want %v", declared, err, want)
			}
		}
	})
}

func TestErasureNeedsAMajorityEvenIfItsLeaderStoresNothing(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		a := w.app("iad-1", firstSQL)
		a.catalog("PUT", "/first?jurisdiction=eu", "201 ")
		w.AwaitMajority(w.find("first").Cell.String())

		// To a leader that has been replaced, a new database looks like this one.
		_, _, err := w.node("iad-1").Catalog().Create(w.t.Context(), tenant.Creation{
			Target:     tenant.Target{Set: siteSet, Name: "acme", Jurisdiction: "eu"},
			Limit:      3,
			Initialize: func(context.Context, tenant.Target) error { return fs.ErrClosed },
		})
		if !errors.Is(err, fs.ErrClosed) {
			w.t.Fatal(err)
		}

		leader := w.leaderOf("first")
		for _, id := range twoContinents[3:] {
			if id != leader {
				w.Stop(id)
			}
		}
		a.catalog("DELETE", "/acme", "503 ")
	})
}

func TestInterruptedErasureIsNotTakenForComplete(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		a, catalog, acme := w.app("iad-1", firstSQL), w.node("iad-1").Catalog(), tenant.Target{Set: siteSet, Name: "acme"}
		a.plant("acme", "?jurisdiction=eu", "secret")
		if err := catalog.ConfirmErased(w.t.Context(), acme); err == nil {
			w.t.Error("a database that exists counts as erased")
		}

		w.intercept.Store(new(func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			if strings.HasPrefix(r.URL.Path, "/tenant/") {
				return nil, fs.ErrClosed
			}
			return next.RoundTrip(r)
		}))
		a.catalog("DELETE", "/acme", "503 ", "may still be stored")
		a.catalog("GET", "/acme", "404 ")
		if err := catalog.ConfirmErased(w.t.Context(), acme); err == nil {
			w.t.Error("a database that is still stored counts as erased")
		}
		if found, err := catalog.HasDatabases(w.t.Context(), siteSet); !found {
			w.t.Errorf("the catalog could be deleted without it: %v", err)
		}

		w.intercept.Store(nil)
		w.check(catalog.ConfirmErased(w.t.Context(), acme))
		if n := w.storedObjects(); n != 0 {
			w.t.Errorf("%d databases are stored after the confirmation", n)
		}

		for _, id := range twoContinents[1:] {
			w.Stop(id)
		}
		time.Sleep(time.Minute)
		if _, err := catalog.HasDatabases(w.t.Context(), siteSet); err == nil {
			w.t.Error("a catalog that does not answer counts as empty")
		}
	})
}

func TestOutageOfAnErasedTenantsCellDoesNotStopItsSuccessor(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		owner, stale := w.app("iad-1", firstSQL), w.app("iad-2", firstSQL)
		owner.catalog("PUT", "/acme?jurisdiction=eu", "201 ")
		stale.expect("acme", "INSERT INTO t VALUES ('old')", "[]")
		owner.catalog("DELETE", "/acme", "200 ")
		owner.catalog("PUT", "/acme", "201 ")
		for _, id := range twoContinents[3:] {
			w.Stop(id)
		}

		stale.expect("acme", "SELECT count(*) FROM t", "unavailable")
		time.Sleep(time.Second)
		stale.expect("acme", "SELECT count(*) FROM t", "[[0]]")
	})
}

func TestAbandonedCreationDoesNotReviveAnErasedTenant(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		owner, stale := w.app("iad-1", firstSQL), w.app("iad-2", firstSQL)
		ctx, disconnect := context.WithCancel(w.t.Context())
		defer disconnect()

		// Another call overtakes this one, and the tenant is erased before this one stores its first pages.
		_, _, err := w.node("iad-1").Catalog().Create(ctx, tenant.Creation{
			Target: tenant.Target{Set: siteSet, Name: "acme"},
			Limit:  3,
			Initialize: func(ctx context.Context, target tenant.Target) error {
				stale.catalog("PUT", "/acme", "201 ")
				stale.expect("acme", "SELECT count(*) FROM t", "[[0]]")
				owner.catalog("DELETE", "/acme", "200 ")
				_, _, err := owner.transport.tenants["tenants"].migrate(ctx, target, true)
				disconnect()
				return cmp.Or(err, ctx.Err())
			},
		})
		if !errors.Is(err, context.Canceled) {
			w.t.Fatal(err)
		}

		time.Sleep(time.Second)
		stale.expect("acme", "INSERT INTO t VALUES ('would be lost')", "not_found")
		if n := w.storedObjects(); n != 0 {
			w.t.Errorf("%d databases are stored after the erasure", n)
		}
	})
}

func TestConnectionCarriesNothingFromOneTenantToTheNext(t *testing.T) {
	withTenants(t, oneNode, func(w *tenantWorld) {
		m := sites
		m.SQL = map[string]perigee.Database{"tenants": {Many: true}}
		a := w.app("iad-1")
		a.transport = w.node("iad-1").Transport(&perigee.Revision{Manifest: m})

		// The databases have equal headers, and the view reads no page.
		for i := range warmConnections + 3 {
			name := fmt.Sprint("t", i)
			a.catalog("PUT", "/"+name, "201 ")
			a.expect(name, fmt.Sprintf("CREATE VIEW v AS SELECT %d; CREATE VIRTUAL TABLE r USING rtree(id, x, y); INSERT INTO r VALUES (%[1]d, 0, 1)", i), "[]")
		}
		for i := range warmConnections + 3 {
			name, want := fmt.Sprint("t", i), fmt.Sprintf("[[%d]]", i)
			a.expect(name, "SELECT * FROM v", want)
			a.expect(name, "SELECT id FROM r WHERE x < 1", want)
			a.expect(name, "SELECT last_insert_rowid(), total_changes(), 'a' LIKE 'A', (SELECT count(*) FROM temp.sqlite_schema)", "[[0,0,1,0]]")
			a.expect(name, "PRAGMA case_sensitive_like = 1; INSERT INTO r VALUES (100, 2, 3)", "[]")
			if i == warmConnections {
				a.expect(name, "CREATE TEMP VIEW v AS SELECT 'temporary'", "[]")
			}
		}
	})
}
