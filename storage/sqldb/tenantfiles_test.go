package sqldb

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/pagesql"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagefile"
)

// fileApp is an instance with its own SQLite, which keeps its connections open.
type fileApp struct {
	*tenantWorld
	session *pagefile.Session
	tenants *Tenants
	conns   map[string]*pagesql.Conn
}

func (w *tenantWorld) fileApp(on perigee.NodeID, migrations ...string) *fileApp {
	files, _ := w.files.Load(on)
	session := files.(*pagefile.Service).NewSession(w.t.Context(), &sites, pagedb.Options{})
	w.t.Cleanup(func() { session.Close() })
	return &fileApp{w, session, w.app(on, migrations...).transport.tenants["tenants"], map[string]*pagesql.Conn{}}
}

// expect checks the values of the result, or a part of the error.
func (a *fileApp) expect(name, sql, want string) {
	a.t.Helper()
	if a.conns[name] == nil {
		conn, err := pagesql.Open(a.session.OpenTenant(a.tenants, "tenants", name))
		a.check(err)
		a.t.Cleanup(func() { conn.Close() })
		a.conns[name] = conn
	}

	a.session.Invalidate()
	got, err := a.conns[name].Run(sql)
	if (err == nil && got != want) || (err != nil && (want == "" || !strings.Contains(err.Error(), want))) {
		a.t.Errorf("%s: %s = %q, %v; want %s", name, sql, got, err, want)
	}
}

func TestOpenFileFollowsItsTenant(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		a := w.app("fra-1", firstSQL)
		a.catalog("PUT", "/acme", "201 ")
		a.catalog("PUT", "/other", "201 ")
		local, remote := w.fileApp(w.leaderOf("acme"), firstSQL), w.fileApp("iad-2", firstSQL)
		local.expect("acme", "INSERT INTO t VALUES (1)", "")
		remote.expect("acme", "INSERT INTO t VALUES (2)", "")
		remote.expect("other", "SELECT count(*) FROM t", "0")

		w.check(w.move("acme", "iad-1"))
		a.expect("acme", "INSERT INTO t VALUES (4)", "[]")
		remote.expect("acme", "SELECT sum(n) FROM t", "7")

		// The local file has not noticed that the database was away.
		w.check(w.move("acme", "fra-1"))
		local.expect("acme", "INSERT INTO t VALUES (8)", "")

		remote.expect("acme", "BEGIN IMMEDIATE; INSERT INTO t VALUES (16)", "")
		moved := make(chan error)
		go func() { moved <- w.move("acme", "iad-1") }()
		time.Sleep(time.Second)
		remote.expect("acme", "COMMIT", "")
		w.check(<-moved)
		local.expect("acme", "SELECT sum(n) FROM t", "31")
		a.expect("acme", "SELECT sum(n) FROM t", "[[31]]")
		local.expect("acme", "INSERT INTO t VALUES (zeroblob(2000000))", "size limit")
	})
}

func TestOpenFileNeverCreatesOrRevivesTenant(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		a, file := w.app("fra-1", firstSQL), w.fileApp("iad-2", firstSQL)
		a.catalog("PUT", "/acme?jurisdiction=eu", "201 ")
		file.expect("acme", "INSERT INTO t VALUES ('erased'); SELECT n FROM t", "erased")
		a.catalog("DELETE", "/acme", "200 ")

		for _, name := range []string{"acme", "unknown"} {
			file.expect(name, "CREATE TABLE u (n)", "has not been created")
		}
		if n := w.storedObjects(); n != 0 {
			w.t.Errorf("%d databases are stored", n)
		}

		a.catalog("PUT", "/acme", "201 ")
		file.expect("acme", "SELECT count(*) FROM t", "0")
	})
}

func TestOpenFileHasTheMigrationsOfItsRevision(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("fra-1", firstSQL).catalog("PUT", "/acme", "201 ")
		exported, err := w.administer("fra-1", AdminCommand{Database: "tenants/acme", Operation: Export})
		w.check(err)

		w.fileApp("iad-2", firstSQL, "DROP TABLE missing").expect("acme", "SELECT count(*) FROM t", "no such table: missing")
		file := w.fileApp("iad-2", firstSQL, "CREATE TABLE u (n)")
		file.expect("acme", "INSERT INTO u VALUES (1); CREATE TABLE own (n); SELECT count(*) FROM u", "1")

		_, err = w.administer("fra-1", AdminCommand{Database: "tenants/acme", Operation: Import, File: bytes.NewReader(exported)})
		w.check(err)
		file.expect("acme", "SELECT count(*) FROM u", "0")
	})
}

func TestOpenFileSurvivesLeaderOfItsTenant(t *testing.T) {
	withTenants(t, twoContinents, func(w *tenantWorld) {
		w.app("fra-1", firstSQL).catalog("PUT", "/acme?jurisdiction=eu", "201 ")
		w.AwaitMajority(w.find("acme").Cell.String())
		file := w.fileApp("iad-2", firstSQL)
		file.expect("acme", "INSERT INTO t VALUES (1)", "")
		w.Stop(w.leaderOf("acme"))
		file.expect("acme", "INSERT INTO t VALUES (2); SELECT sum(n) FROM t", "3")
	})
}
