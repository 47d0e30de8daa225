package node_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// storesFixture has a function with the database main and the blob store files.
type storesFixture struct {
	*testing.T
	cluster  *devcluster.Cluster
	function function
	db       sqltool.Database
}

func newStoresFixture(t *testing.T, f *devcluster.Cluster, name string, env perigee.Environment) *storesFixture {
	s := &storesFixture{T: t, cluster: f, function: pack(t, name, nil, perigee.Policy{})}
	s.db = sqltool.Database{Client: dialAdmin(t, f, "fra-1", f.Operator().Key).Client, Function: name, Name: "main"}
	s.function.Environment = env
	s.function.SQL, s.function.Blobs = map[string]perigee.Database{"main": {Size: perigee.MiB}}, map[string]perigee.BlobStore{"files": {Size: perigee.MiB}}
	deploy(t, f, s.function)
	s.awaitQuery("CREATE TABLE IF NOT EXISTS t AS SELECT 'first' AS v; SELECT v FROM t", "[[first]]")
	noError(t, s.putBlob("a", 5))
	return s
}

func (s *storesFixture) query(sql string) (string, error) {
	conn := &sqltool.Conn{Database: s.db}
	defer conn.Close()
	rows, err := conn.Query(s.Context(), sql)
	return fmt.Sprint(rows), err
}

func (s *storesFixture) awaitQuery(sql, want string) {
	s.Helper()
	eventually(s.T, time.Minute, sql, func() error {
		if got, err := s.query(sql); err != nil || got != want {
			return fmt.Errorf("got %s, %v; want %s", got, err, want)
		}
		return nil
	})
}

func (s *storesFixture) putBlob(key string, size int) error {
	resp, err := s.db.Client.Blob(s.Context(), s.db.Function, "files", httptest.NewRequest("PUT", "/"+key, strings.NewReader(strings.Repeat("x", size))))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// awaitListed waits until `perigee state ls` would show these stores on their primary.
func (s *storesFixture) awaitListed(want ...string) {
	s.Helper()
	eventually(s.T, time.Minute, fmt.Sprint(want), func() error {
		all, err := s.db.Client.State(s.Context(), s.db.Function)
		var got []string
		for _, k := range all.All() {
			if k.Role != kv.KeptCopy {
				got = append(got, fmt.Sprintf("%s %s %s %d", k.ID, k.Role, k.Node, k.Bytes))
			}
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("%q, %v", got, err)
		}
		return nil
	})
}

func (s *storesFixture) awaitFullStores(want int) {
	s.Helper()
	eventually(s.T, time.Minute, "status reports the full stores", func() error {
		h, err := s.db.Client.Health(s.Context())
		if full := slices.DeleteFunc(h.Problems, func(p admin.Problem) bool { return p.Kind != admin.ProblemStateFull }); len(full) != want {
			return fmt.Errorf("%+v, %v", full, err)
		}
		return err
	})
}

func TestDatabasesAndBlobsFollowTheLifeOfTheirFunction(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "ams")
	ctx, operator, s := t.Context(), f.Operator(), newStoresFixture(t, f, "shop", perigee.Environment{})

	t.Log("a move takes both along, and commands reach them from the other node")
	noError(t, operator.MoveState(ctx, "shop", "ams-1"))
	s.awaitListed("sql:main home ams-1 8192", "blob:files home ams-1 5")
	metrics := httptest.NewRecorder()
	node.MonitoringHandler(f.Member("ams-1").Node()).ServeHTTP(metrics, httptest.NewRequest("GET", "/metrics", nil))
	for _, line := range []string{`perigee_sql_database_bytes{database="main",function="shop"} 8192`, `perigee_blob_store_objects{function="shop",store="files"} 1`} {
		if !strings.Contains(metrics.Body.String(), line) {
			t.Errorf("the metrics lack %s", line)
		}
	}
	export, err := s.db.Export(ctx, "")
	noError(t, err)
	file, err := io.ReadAll(export)
	noError(t, errors.Join(err, export.Close()))
	s.awaitQuery("UPDATE t SET v = 'second' RETURNING v", "[[second]]")
	if _, err := s.db.Import(ctx, strings.NewReader(string(file[:5000]))); err == nil || !strings.Contains(err.Error(), "incomplete") {
		t.Errorf("import of a truncated file: %v", err)
	}
	imported, err := s.db.Import(ctx, strings.NewReader(string(file)))
	noError(t, err)
	s.awaitQuery("SELECT v FROM t", "[[first]]")
	_, err = s.db.Restore(ctx, imported.Before)
	noError(t, err)
	s.awaitQuery("SELECT v FROM t", "[[second]]")

	t.Log("a client that disconnects releases the write lock")
	conn := &sqltool.Conn{Database: s.db}
	_, err = conn.Query(ctx, "BEGIN; DELETE FROM t")
	noError(t, err)
	conn.Close()
	s.awaitQuery("UPDATE t SET v = v RETURNING v", "[[second]]")

	t.Log("an HTTP/1 connection can be used again")
	socket := admin.SocketPath(f.Member("fra-1").Dir.Socket())
	keepAlive := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	defer keepAlive.CloseIdleConnections()
	for range 10 {
		body, err := admin.NewClient(keepAlive, socket).SQL(ctx, "POST", "shop", "main", "run", nil, strings.NewReader(`{"statements":[{"sql":"SELECT v FROM t"}]}`))
		noError(t, err)
		text, err := io.ReadAll(body)
		if noError(t, errors.Join(err, body.Close())); !strings.Contains(string(text), "second") || strings.Contains(string(text), "error") {
			t.Fatalf("response: %s", text)
		}
	}

	t.Log("status says why writes fail, until there is room again")
	s.awaitQuery("INSERT INTO t VALUES (zeroblob(1000000))", "[]")
	noError(t, s.putBlob("large", 1_000_000))
	_, err = s.query("INSERT INTO t VALUES (zeroblob(100000))")
	if e, _ := errors.AsType[*sqlapi.Error](err); e == nil || e.Code != sqlapi.CodeFull || s.putBlob("more", 100_000) == nil {
		t.Errorf("a write beyond the limit succeeded, or failed with %v", err)
	}
	s.awaitFullStores(2)
	s.awaitQuery("DELETE FROM t WHERE v != 'second'", "[]")
	noError(t, s.putBlob("large", 0))
	s.awaitFullStores(0)
	s.awaitQuery("VACUUM", "[]")

	t.Log("a revision without the stores retires them, and a rollback brings them back")
	if err := s.db.Delete(ctx); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("deletion of a declared database: %v", err)
	}
	deploy(t, f, pack(t, "shop", nil, perigee.Policy{}))
	s.awaitListed("sql:main removed ams-1 8192", "blob:files removed ams-1 5")
	_, err = operator.Rollback(ctx, "shop", admin.DeployOptions{})
	noError(t, err)
	s.awaitListed("sql:main home ams-1 8192", "blob:files home ams-1 5")
	s.awaitQuery("SELECT v FROM t", "[[second]]")

	t.Log("the database of a removed function can be exported and deleted")
	_, err = operator.Remove(ctx, "shop")
	noError(t, err)
	s.awaitListed("sql:main removed ams-1 8192", "blob:files removed ams-1 5")
	s.db.Client = f.Member("ams-1").Client()
	export, err = s.db.Export(ctx, "")
	noError(t, err)
	file, err = io.ReadAll(export)
	if noError(t, cmp.Or(err, export.Close(), s.db.Delete(ctx))); !strings.Contains(string(file), "second") {
		t.Errorf("the export has %d bytes, but not the row", len(file))
	}
	s.awaitListed("blob:files removed ams-1 5")

	t.Log("a preview starts empty, and ends with its data")
	name, err := shopPreview.FunctionName()
	noError(t, err)
	preview := newStoresFixture(t, f, name, shopPreview)
	_, err = operator.Remove(ctx, name)
	noError(t, err)
	preview.awaitListed()
}
