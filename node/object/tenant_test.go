package object

import (
	"context"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// No instance runs for the database of a tenant, but this package moves it like an object.
func TestDatabaseOfTenantFollowsItsUsers(t *testing.T) {
	services := map[perigee.NodeID]*sqldb.Service{}
	rev := &perigee.Revision{Manifest: perigee.Manifest{Name: "chat", SQL: map[string]perigee.Database{"tenants": {Many: true}}}}
	configure := func(w *world) {
		withOcean(w)
		w.attach = func(id perigee.NodeID, s *Service, pages *pagedb.Set) {
			services[id] = sqldb.New(sqldb.Config{
				Self:       viewtest.Claims(id),
				View:       w.View,
				Groups:     s.cfg.Groups,
				Files:      pages,
				Objects:    s.cfg.Store,
				Locality:   s.Locality(),
				Migrations: func(context.Context, *perigee.Revision) (fs.FS, error) { return fstest.MapFS{}, nil },
			})
		}
		w.Change(func(d *perigee.Desired, o *perigee.Observed) {
			fn := *d.Functions["chat"]
			fn.Live, d.Functions["chat"] = rev, &fn
			for id, p := range o.Nodes {
				loaded := *p
				loaded.Revisions, o.Nodes[id] = map[perigee.RevisionID]perigee.Warmth{rev.ID: perigee.Warm}, &loaded
			}
		})
	}

	inWorld(t, twoContinents, configure, func(w *world) {
		ctx, stop := context.WithCancel(w.t.Context())
		var followers sync.WaitGroup
		defer followers.Wait()
		defer stop()
		for _, id := range twoContinents {
			followers.Go(func() { _ = w.node(id).FollowUsers(ctx) })
		}

		send := func(from perigee.NodeID, method, url, body string) {
			guest := &scope.Scope{}
			defer guest.Close()
			r := httptest.NewRequestWithContext(scope.With(w.requestAt(from), guest), method, url, strings.NewReader(body))
			if resp, err := services[from].Transport(rev).RoundTrip(r); err != nil || resp.StatusCode > http.StatusCreated {
				w.t.Fatalf("%s %s: %v, %v", method, url, resp, err)
			}
		}
		region := func() perigee.Region {
			s := services["fra-1"]
			p, err := s.Catalog().Find(ctx, s.Tenants(rev, "tenants").Target("acme", ""))
			w.check(err)
			return locality.RegionOf(w.View(), p.Cell)
		}

		send("fra-1", "PUT", "http://tenants.sql.internal/names/acme", "")
		for began := time.Now(); region() != "syd"; time.Sleep(500 * time.Millisecond) {
			if time.Since(began) > 5*time.Minute {
				w.t.Fatal("the database has not followed its users")
			}
			send("syd-1", "POST", "http://acme.tenants.sql.internal/run", `{"statements": [{"sql": "SELECT 1"}]}`)
		}
		if primary := locality.RegionOf(w.View(), group.Main("chat")); primary != "fra" {
			w.t.Errorf("the primary has moved to %s", primary)
		}
	})
}
