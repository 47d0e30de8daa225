package sqldb

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
	"github.com/perigee-edge/perigee/storage/sqldb/pagefile"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

const oceanDelay = 40 * time.Millisecond

var (
	oneNode       = []perigee.NodeID{"iad-1"}
	twoContinents = []perigee.NodeID{"iad-1", "iad-2", "iad-3", "fra-1", "fra-2", "fra-3"}

	sites    = perigee.Manifest{Name: "sites", SQL: map[string]perigee.Database{"tenants": {Many: true, MaxDatabases: 3, Size: perigee.MiB}, "main": {}}}
	siteSet  = tenant.Set{Function: "sites", Database: "tenants"}
	firstSQL = "CREATE TABLE t (n)"
)

// tenantWorld is a cluster with real storage and cells. Its network and its clock are simulated.
type tenantWorld struct {
	*storagetest.Cluster
	t      *testing.T
	nodes  sync.Map // by ID: the latest *Service
	admins sync.Map // likewise its *Admin
	states sync.Map // and its *storagetest.Node
	files  sync.Map // and its *pagefile.Service

	intercept atomic.Pointer[func(next http.RoundTripper, r *http.Request) (*http.Response, error)]
}

// withTenants runs a test in a cluster whose first node is the primary of sites.
func withTenants(t *testing.T, ids []perigee.NodeID, test func(*tenantWorld)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
		w := &tenantWorld{Cluster: storagetest.New(t, sites, ids...), t: t}
		w.Delay = func(from, to perigee.NodeID) time.Duration {
			if from[:3] != to[:3] {
				return oceanDelay
			}
			return time.Millisecond
		}
		w.Send = func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			if send := w.intercept.Load(); send != nil {
				return (*send)(next, r)
			}
			return next.RoundTrip(r)
		}

		for _, id := range ids {
			w.start(id)
		}
		w.check(w.node(ids[0]).cfg.Groups.Found(t.Context(), sites.Name))
		if len(ids) > 1 {
			w.AwaitMajority(sites.Name)
		}
		test(w)
	})
}

func (w *tenantWorld) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *tenantWorld) start(id perigee.NodeID) {
	state := w.Start(id, func(groups *group.Service) func() {
		files := pagefile.New(pagefile.Config{
			Groups:  groups,
			View:    w.View,
			Catalog: func() *tenant.Service { return w.node(id).Catalog() },
			Logger:  w.Logger,
		})
		w.files.Store(id, files)
		pages := files.Set()
		objects := objectdb.New(objectdb.Config{Pages: pages, Write: groups.Write, Logger: w.Logger})
		objects.Register(groups, w.View)
		s := New(Config{
			Self:       viewtest.Claims(id),
			View:       w.View,
			Groups:     groups,
			Files:      pages,
			Objects:    objects,
			Locality:   locality.New(locality.Config{Self: viewtest.Claims(id), View: w.View}),
			Migrations: migrationsInID,
		})
		w.nodes.Store(id, s)
		w.admins.Store(id, NewAdmin(AdminConfig{
			Groups:  groups,
			Pages:   pages,
			Self:    id,
			View:    w.View,
			Bulk:    groups.Config().Bulk,
			Catalog: s.Catalog(),
			Objects: objects,
		}))
		return func() {
			s.Close()
			objects.Close()
		}
	})
	state.HoldWith(w.node(id).cfg.Objects)
	w.states.Store(id, state)
}

func (w *tenantWorld) state(id perigee.NodeID) *storagetest.Node {
	state, _ := w.states.Load(id)
	return state.(*storagetest.Node)
}

// migrationsInID returns the migrations of a revision whose ID lists them, one in each line.
func migrationsInID(_ context.Context, rev *perigee.Revision) (fs.FS, error) {
	files := fstest.MapFS{}
	for line := range strings.Lines(string(rev.ID)) {
		files[fmt.Sprintf("tenants/%d.sql", len(files)+1)] = &fstest.MapFile{Data: []byte(line)}
	}
	return files, nil
}

func (w *tenantWorld) node(id perigee.NodeID) *Service {
	s, _ := w.nodes.Load(id)
	return s.(*Service)
}

func (w *tenantWorld) find(name string) tenant.Place {
	w.t.Helper()
	p, err := w.node("iad-1").Catalog().Find(w.t.Context(), tenant.Target{Set: siteSet, Name: name})
	w.check(err)
	return p
}

func (w *tenantWorld) leaderOf(name string) perigee.NodeID {
	return w.node("iad-1").cfg.Groups.CellPrimary(w.find(name).Cell)
}

// move gives a database to the cell of an anchor.
func (w *tenantWorld) move(name string, anchor perigee.NodeID) error {
	from, leader := w.find(name), w.node(w.leaderOf(name)).cfg
	to, err := leader.Groups.Cells().EnsureCell(w.t.Context(), sites.Name, anchor, from.Ref.Jurisdiction())
	if err != nil {
		return err
	}
	return leader.Objects.Move(w.t.Context(), leader.Groups.CellReplica(w.View(), from.Cell), from.Ref, to.Cell, objectdb.Placement{Reason: "test"}, nil)
}

// app is a revision of sites on one node. Each call is a request of its own, unless guest is set.
type app struct {
	*tenantWorld
	transport *Transport
	region    perigee.Region
	guest     *scope.Scope
	placedFor string // the database beside which a gateway has placed the requests
}

func (w *tenantWorld) app(on perigee.NodeID, migrations ...string) *app {
	rev := &perigee.Revision{ID: perigee.RevisionID(strings.Join(migrations, "\n")), Manifest: sites}
	return &app{tenantWorld: w, transport: w.node(on).Transport(rev), region: viewtest.Claims(on).Region}
}

// inOneRequest returns an app whose calls share their connections.
func (a *app) inOneRequest() *app {
	one := *a
	one.guest = &scope.Scope{}
	a.t.Cleanup(one.guest.Close)
	return &one
}

// do returns the status and the body of a response.
func (a *app) do(method, url, body string) string {
	guest := a.guest
	if guest == nil {
		guest = &scope.Scope{}
		defer guest.Close()
	}

	ctx := group.WithSession(scope.With(a.t.Context(), guest), sites.Name, placement.StateCaller{Region: a.region}, false)
	ctx = reqctx.WithDatabase(ctx, sites.Name, a.placedFor)
	resp, err := a.transport.RoundTrip(httptest.NewRequestWithContext(ctx, method, url, strings.NewReader(body)))
	if err != nil {
		return err.Error()
	}
	text, _ := io.ReadAll(resp.Body)
	return fmt.Sprintf("%d %s", resp.StatusCode, text)
}

func (a *app) catalog(method, path string, want ...string) {
	a.t.Helper()
	got := a.do(method, "http://tenants.sql.internal/names"+path, "")
	for _, part := range want {
		if !strings.Contains(got, part) {
			a.t.Errorf("%s %s = %s, want %s", method, path, got, part)
		}
	}
}

// run returns the rows of the last result, or the error. The name may be followed by a query string.
func (a *app) run(name, sql string) string {
	name, query, _ := strings.Cut(name, "?")
	_, body, _ := strings.Cut(a.do("POST", "http://"+name+".tenants.sql.internal/run?"+query, fmt.Sprintf(`{"statements": [{"sql": %q}]}`, sql)), " ")

	var answer sqlapi.Response
	switch err := json.Unmarshal([]byte(body), &answer); {
	case err != nil:
		return body
	case answer.Error != nil:
		return cmp.Or(answer.Error.Reason, answer.Error.Name) + ": " + answer.Error.Message
	}
	return string(answer.Results[len(answer.Results)-1].Rows)
}

func (a *app) expect(name, sql, prefix string) {
	a.t.Helper()
	if got := a.run(name, sql); !strings.HasPrefix(got, prefix) {
		a.t.Errorf("%s: %s = %s, want %s", name, sql, got, prefix)
	}
}

// storedObjects counts the databases in all cells.
func (w *tenantWorld) storedObjects() (count int64) {
	for _, c := range group.Cells(w.View(), sites.Name) {
		namespaces, err := w.node("iad-1").cfg.Objects.NamespacesIn(w.t.Context(), c.Key)
		w.check(err)
		for _, n := range namespaces {
			count += n.Objects
		}
	}
	return count
}

// administer runs an operator's command on a node, and returns its result.
func (w *tenantWorld) administer(on perigee.NodeID, c AdminCommand) ([]byte, error) {
	c.Function = sites.Name
	admin, _ := w.admins.Load(on)
	result, err := admin.(*Admin).Do(w.t.Context(), c)
	if err != nil {
		return nil, err
	}
	defer result.Close()
	return io.ReadAll(result)
}
