package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// databaseWorld is a cluster whose gateway is in Sydney. Its function asks for the database in X-Ask, as the JavaScript binding
// does, or for the replay in X-Then.
type databaseWorld struct {
	*world
	gateway   *Proxy
	proxies   map[perigee.NodeID]*Proxy
	databases map[string]DatabaseLocation
	runs      []string // the regions
}

func newDatabaseWorld(t *testing.T, routeBy string) *databaseWorld {
	w := &databaseWorld{world: newWorld("syd-1", "fra-1", "ams-1", "wdc-1"), databases: map[string]DatabaseLocation{
		"tenants/acme": {Region: "fra", Within: "eu27"},
		"tenants/bell": {Region: "wdc"},
	}}
	w.change(func(m *perigee.Manifest) {
		m.Routes = append(m.Routes, perigee.Route{Host: "*.tenants.test"})
		m.SQL = map[string]perigee.Database{"main": {}, "tenants": {Many: true, RouteBy: routeBy}}
	})

	mesh := newMesh()
	w.proxies = map[perigee.NodeID]*Proxy{}
	for id := range w.view.Load().Observed.Nodes {
		p := newProxy(t, w.world, string(id), newLocal(w.serve), mesh, func(c *Config) { c.CacheSize = 1 << 20 })
		p.cfg.LocateDatabase = func(_ context.Context, _ *perigee.Manifest, database string) (DatabaseLocation, error) {
			if database == "tenants/lost" {
				return DatabaseLocation{}, errors.New("the catalog has no primary")
			}
			return w.databases[database], nil
		}
		mesh.add(id, p)
		w.proxies[id] = p
		if id == "syd-1" {
			w.gateway = p
		}
	}
	return w
}

func (w *databaseWorld) serve(out http.ResponseWriter, r *http.Request) {
	w.runs = append(w.runs, r.Header.Get(headerRegion))
	n, _ := io.Copy(io.Discard, r.Body)
	database := r.Header.Get(headerDatabase)

	switch asked := r.Header.Get("X-Ask"); {
	case asked != "" && asked != database:
		out.Header().Set(headerReplay, "database="+asked)
		out.Header().Set(headerReplayCache, "/*; max-age=60")
		out.WriteHeader(http.StatusConflict)
	case r.Header.Get("X-Then") != "":
		out.Header().Set(headerReplay, r.Header.Get("X-Then"))
		out.WriteHeader(http.StatusConflict)
	default:
		fmt.Fprintf(out, "for %q with %d bytes", database, n)
	}
}

// expect sends a request, and checks the regions in which it has run and a part of "STATUS BODY".
func (w *databaseWorld) expect(t *testing.T, target string, bodyBytes int, runs, want string, header ...string) {
	t.Helper()
	host, path, _ := strings.Cut(target, "/")
	r := request("POST", "/"+path, strings.NewReader(strings.Repeat("x", bodyBytes)))
	r.Host = host
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}

	w.runs = nil
	rec, _ := send(w.gateway, r)
	if got := fmt.Sprint(rec.Code, " ", rec.Body); !strings.Contains(got, want) || strings.Join(w.runs, " ") != runs {
		t.Errorf("%s %v: ran in %v and got %s, want %q and %q", target, header, w.runs, got, runs, want)
	}
}

func (w *databaseWorld) stop(id perigee.NodeID) {
	w.changeNode(id, func(p *perigee.Peer) { p.State = perigee.NodeDead })
}

func TestRouteByRunsARequestOnlyWithinItsDatabasesJurisdiction(t *testing.T) {
	w := newDatabaseWorld(t, "subdomain")
	const acme = "acme.tenants.test/"
	w.expect(t, acme, 2<<20, "fra", `200 for "tenants/acme" with 2097152 bytes`)
	w.expect(t, acme, 0, "fra", "200", headerPreferRegion, "wdc")
	w.expect(t, acme, 0, "fra", "200", "X-Ask", "tenants/acme")
	w.expect(t, acme, 0, "fra", "must stay in the jurisdiction", "X-Then", "region=wdc")
	w.expect(t, "unknown.tenants.test/", 0, "syd", `200 for ""`)
	w.expect(t, "lost.tenants.test/", 0, "", "cannot be located now")
	w.expect(t, testHost+"/", 0, "syd", `200 for ""`, headerDatabase, "tenants/acme", headerHopDatabase, "tenants/acme")

	w.changeNode("fra-1", func(p *perigee.Peer) { p.Revisions = nil })
	w.expect(t, acme, 0, "fra", "200")
	w.stop("fra-1")
	w.expect(t, acme, 0, "ams", "200")
	w.stop("ams-1")
	w.expect(t, acme, 0, "", "must run in eu27")

	w.expect(t, "bell.tenants.test/", 0, "wdc", "200")
	w.stop("wdc-1")
	w.expect(t, "bell.tenants.test/", 0, "syd", "200")
}

func TestOnlyNodesInTheJurisdictionRecordTheDetailsOfARequest(t *testing.T) {
	for _, c := range []struct {
		name, routeBy string
		cached        bool
	}{{"route_by", "subdomain", false}, {"replay", "", false}, {"cache miss", "subdomain", true}} {
		t.Run(c.name, func(t *testing.T) {
			w := newDatabaseWorld(t, c.routeBy)
			w.change(func(m *perigee.Manifest) { m.Cache.Enabled = c.cached })
			summaries := map[perigee.NodeID]chan RequestSummary{}
			for id, p := range w.proxies {
				summaries[id] = make(chan RequestSummary, 4)
				p.cfg.Observe = func(s RequestSummary) { summaries[id] <- s }
				p.cfg.Local = crashingLocal{p.cfg.Local}
			}
			spans := &spanLog{}
			w.gateway.accessLog, w.gateway.cfg.Spans = newAccessLog(io.Discard, func() {}), spans
			get := func(p *Proxy) {
				r := request("GET", "/patients/7", nil)
				r.Host = "acme.tenants.test"
				r.Header.Set("X-Ask", "tenants/acme")
				r.Header.Set("Traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
				send(p, r)
			}

			get(w.gateway)
			outside, inside := <-summaries["syd-1"], <-summaries["fra-1"]
			all := fmt.Sprintf("%+v %+v %s %+v", outside, outside.Failure, <-w.gateway.accessLog.lines, spans.all)
			if !outside.Withheld || outside.Status != 502 || strings.Contains(all, "patient") || strings.Contains(all, `"client"`) || len(spans.all) == 0 {
				t.Errorf("the gateway has recorded %s", all)
			}
			isWhole := func(s RequestSummary) bool {
				return s.Within == "eu27" && s.Path == "/patients/7" && s.Status == 502 && strings.Contains(s.Failure.Message, "patient 7 in eu27")
			}
			if !isWhole(inside) || inside.ID != outside.ID || inside.Outcome != outside.Outcome || inside.EntryNode != "syd-1" {
				t.Errorf("the worker has recorded %+v, %+v", inside, inside.Failure)
			}

			get(w.proxies["ams-1"])
			if s := <-summaries["ams-1"]; !isWhole(s) || s.Withheld || len(summaries["fra-1"]) > 0 {
				t.Errorf("a gateway inside has recorded %+v, and the worker %d requests", s, len(summaries["fra-1"]))
			}
		})
	}
}

// crashingLocal fails the requests that were placed for a database, and quotes their jurisdiction.
type crashingLocal struct{ Local }

func (l crashingLocal) Invoke(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (Result, error) {
	if r.Header.Get(headerDatabase) == "" {
		return l.Local.Invoke(ctx, fn, rev, w, r)
	}
	return Result{}, &GuestError{Kind: FaultTrap, Detail: "no patient 7 in " + reqctx.Jurisdiction(ctx)}
}

func TestRouteByFindsTheNameThatTheFunctionMaySeeInAPath(t *testing.T) {
	w := newDatabaseWorld(t, "/teams/*")
	for path, region := range map[string]string{
		"/teams/acme": "fra", "/teams/acme/files/1": "fra", "/teams/%61cme": "fra", "/Teams/ACME/": "fra",
		"/teams/": "syd", "/teamsacme": "syd", "/teams/acme.json": "syd", "/other/teams/acme": "syd",
	} {
		w.expect(t, testHost+path, 0, region, "200")
	}
}

func TestReplayToADatabaseFollowsMovesAndKeepsItsJurisdiction(t *testing.T) {
	w := newDatabaseWorld(t, "")
	const page = testHost + "/"
	w.expect(t, page, 1<<20, "syd", "set route_by", "X-Ask", "tenants/acme")
	w.expect(t, page, 0, "syd", "names none of its databases", "X-Ask", "main/acme")
	w.expect(t, page, 0, "syd", "names none of its databases", "X-Ask", "tenants/Acme")
	w.expect(t, page, 0, "syd", "cannot be located now", "X-Ask", "tenants/lost")
	w.expect(t, "a.tenants.test/", 0, "syd syd", `200 for "tenants/unknown"`, "X-Ask", "tenants/unknown")
	w.expect(t, "b.tenants.test/", 0, "syd fra fra", "508", "X-Then", "database=tenants/acme")

	w.expect(t, page, 100, "syd fra", "with 100 bytes", "X-Ask", "tenants/acme", headerDatabase, "tenants/acme", headerReplayedFrom, "fra")
	w.expect(t, page, 1<<20, "fra", "200", "X-Ask", "tenants/acme")
	w.expect(t, page, 0, "fra wdc", `200 for "tenants/bell"`, "X-Ask", "tenants/bell")
	w.expect(t, page, 0, "syd fra", "200", "X-Ask", "tenants/acme")

	w.databases["tenants/acme"] = DatabaseLocation{Region: "ams", Within: "eu27"}
	w.expect(t, page, 0, "ams", "200", "X-Ask", "tenants/acme")
	w.stop("fra-1")
	w.stop("ams-1")
	w.expect(t, page, 0, "", "must run in eu27", "X-Ask", "tenants/acme")
	w.expect(t, page, 0, "syd", "must run in eu27", "X-Ask", "tenants/acme")
}
