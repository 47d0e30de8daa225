package routeprofile

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/routestats"
)

const (
	database      = "host:db.example.com:5432"
	fra, wdc, syd = perigee.NodeID("fra-1"), perigee.NodeID("wdc-1"), perigee.NodeID("syd-1")
)

var inSydney = placement.RouteClass{Host: "shop.example.com", From: "syd"}

func request(method, path string, from perigee.Region, steps map[string]int) routestats.Request {
	return routestats.Request{Method: method, Path: path, Class: placement.RouteClass{Host: inSydney.Host, From: from}, Steps: steps}
}

// world is a cluster of Services in fake time, with one function, shop, and its database.
type world struct {
	t        *testing.T
	services map[perigee.NodeID]*Service
	muxes    map[perigee.NodeID]*http.ServeMux
	dir      string
	stop     func()

	mu       sync.Mutex // guards the fields below
	view     *perigee.View
	database perigee.Region
	blocked  perigee.NodeID // cannot connect to the database
	drops    bool           // a failing probe takes until its timeout
	down     bool           // no node can connect
	probes   map[perigee.NodeID]int
	received map[perigee.NodeID]string // all bodies
}

func simulate(t *testing.T, policy perigee.Policy, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{
			t: t, services: map[perigee.NodeID]*Service{}, muxes: map[perigee.NodeID]*http.ServeMux{}, database: "fra",
			probes: map[perigee.NodeID]int{}, received: map[perigee.NodeID]string{},
			view: &perigee.View{Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}},
		}
		w.deploy("one", policy)
		w.dir = t.TempDir()
		w.start()
		defer func() { w.stop() }()
		test(w)
	})
}

// start runs a new Service on each node.
func (w *world) start() {
	for _, id := range []perigee.NodeID{fra, wdc, syd} {
		w.addNode(id)
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	for _, s := range w.services {
		running.Go(func() { _ = s.Run(ctx) })
	}
	w.stop = func() {
		cancel()
		running.Wait()
	}
	synctest.Wait()
}

func (w *world) addNode(id perigee.NodeID) {
	n := &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id, Region: perigee.Region(id[:3])}, State: perigee.NodeAlive}
	n.Manifests, w.view.Observed.Nodes[id] = feature.Level, n
	w.services[id], w.muxes[id] = New(Config{
		Self: id, File: filepath.Join(w.dir, string(id)), View: w.currentView, Logger: slog.New(slog.DiscardHandler),
		Control: func(to perigee.NodeID) http.RoundTripper { return link{w, id, to} },
		RTT:     func(perigee.NodeID) (time.Duration, bool) { return 0, false },
		Connect: func(ctx context.Context, address string) (time.Duration, error) {
			if "host:"+address != database {
				w.t.Errorf("%s connected to %s", id, address)
			}
			var drops bool
			w.locked(func() { w.probes[id]++; drops = w.drops })
			took, err := w.handshake(id)
			if err != nil && drops {
				<-ctx.Done()
			}
			return took, err
		},
	}), http.NewServeMux()
	w.services[id].Handle(w.muxes[id])
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) currentView() (v *perigee.View) {
	w.locked(func() { v = w.view })
	return v
}

func (w *world) handshake(id perigee.NodeID) (d time.Duration, err error) {
	w.locked(func() {
		if d = placement.Away(w.view, w.database, w.view.Observed.Nodes[id]); id == w.blocked || w.down {
			err = errors.New("connection refused")
		}
	})
	return d, err
}

type link struct {
	*world
	from, to perigee.NodeID
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	if n := l.currentView().Observed.Nodes[l.to]; !n.Routable() {
		l.t.Errorf("%s was asked although it cannot answer", l.to)
	}
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	response := httptest.NewRecorder()
	l.muxes[l.to].ServeHTTP(response, peercall.WithPeer(r, perigee.NodeClaims{ID: l.from}))
	l.locked(func() {
		l.received[l.to] += string(body)
		l.received[l.from] += response.Body.String()
	})
	return response.Result(), nil
}

func (w *world) deploy(id perigee.RevisionID, policy perigee.Policy) {
	fn := &perigee.Function{Name: "shop", Live: &perigee.Revision{ID: id, Manifest: perigee.Manifest{
		Outbound: []string{"*", "https://*", "tcp://db.example.com:5432"}, State: map[string]perigee.Bucket{"orders": {}}, Placement: policy,
	}}}
	w.locked(func() {
		w.view = &perigee.View{Observed: w.view.Observed, Desired: &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{"shop": fn}}}
	})
}

func (w *world) changeNode(id perigee.NodeID, change func(*perigee.Peer)) {
	synctest.Wait() // a service whose tick is due now has finished with the old View
	w.locked(func() {
		nodes, n := maps.Clone(w.view.Observed.Nodes), *w.view.Observed.Nodes[id]
		change(&n)
		nodes[id] = &n
		w.view = &perigee.View{Desired: w.view.Desired, Observed: &perigee.Observed{Nodes: nodes}}
	})
}

// fastest returns the node that the gateway in Sydney finds fastest for the checkout.
func (w *world) fastest() perigee.NodeID {
	v, best := w.currentView(), syd
	fn := v.Desired.Functions["shop"]
	cost := w.services[syd].RouteCost(fn, http.MethodPost, "/checkout", inSydney)
	total := func(id perigee.NodeID) time.Duration {
		return placement.Away(v, "syd", v.Observed.Nodes[id]) + cost.On(id)
	}
	for id, n := range v.Observed.Nodes {
		if _, ok := placement.Allowed(fn.Policy(), n.NodeClaims, v.Desired.Regions); ok && n.Routable() && total(id) < total(best) {
			best = id
		}
	}
	return best
}

// traffic sends two checkouts a second from Sydney, each over a new connection. The last must run on the given node. It
// returns how many ran elsewhere. Meanwhile all nodes ask for the profile, as the autoscaler may on any of them.
func (w *world) traffic(d time.Duration, queries int, want perigee.NodeID) (elsewhere int) {
	w.t.Helper()
	var id perigee.NodeID
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second / 2) {
		if id = w.fastest(); id != want {
			elsewhere++
		}
		if took, err := w.handshake(id); err == nil {
			w.services[id].Record("shop", request(http.MethodPost, "/checkout", "syd", map[string]int{database: queries}), map[string]time.Duration{database: took})
		}
		for _, s := range w.services {
			s.Profile("shop")
		}
	}
	if id != want {
		w.t.Errorf("after %v, the checkout runs on %s, want %s", d, id, want)
	}
	return elsewhere
}

func TestRouteFollowsDatabaseWithFewProbes(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.traffic(10*time.Second, 5, fra)
		if n := w.traffic(10*time.Minute, 5, fra); n > 0 {
			w.t.Errorf("%d requests left the database", n)
		}
		w.locked(func() {
			if w.probes[fra] > probeAttempts || w.probes[wdc] > probeAttempts || w.probes[syd] > probeAttempts {
				w.t.Errorf("probes: %v", w.probes)
			}
			w.database = "wdc"
		})
		w.traffic(30*time.Second, 5, wdc)
	})
}

func TestSingleRoundTripCausesNoProbes(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.traffic(time.Minute, 1, syd)
		w.locked(func() {
			if len(w.probes) > 0 {
				w.t.Error(w.probes)
			}
		})
	})
}

func TestNodeThatCannotReachDatabaseIsAvoidedUntilItCan(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.locked(func() { w.blocked = fra })
		w.traffic(20*time.Second, 5, wdc)
		w.locked(func() { w.blocked = "" })
		w.traffic(time.Minute, 5, fra)
	})
}

func TestNodeOutsideResidencyNeitherProbesNorLearnsNames(t *testing.T) {
	simulate(t, perigee.Policy{Residency: []string{"syd", "wdc"}}, func(w *world) {
		w.traffic(time.Minute, 5, wdc)
		if found := w.services[fra].probe(w.t.Context(), wdc, probeRequest{"shop", []string{database}}); len(found) > 0 {
			w.t.Errorf("it probed on request: %v", found)
		}
		if p := w.services[fra].Profile("shop"); p == nil || len(p.Routes) != 1 || !p.Routes[0].Sequential() {
			w.t.Errorf("it could not plan the function: %+v", p)
		}
		w.locked(func() {
			if text := w.received[fra]; w.probes[fra] > 0 || strings.Contains(text, "checkout") || strings.Contains(text, "example") {
				w.t.Errorf("it probed %d times, and received %.300s", w.probes[fra], text)
			}
		})
	})
}

func TestNarrowerResidencyRemovesNames(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.traffic(10*time.Second, 5, fra)
		w.deploy("one", perigee.Policy{Residency: []string{"syd"}})
		w.traffic(2*time.Second, 5, syd)
		for _, id := range []perigee.NodeID{fra, wdc} {
			s := w.services[id]
			s.mu.Lock()
			collectors := len(s.collectors)
			s.mu.Unlock()
			if p := s.Profile("shop"); collectors > 0 || p.Routes[0].Name != "route 1" {
				w.t.Errorf("%s has %d collectors and the profile %+v", id, collectors, p)
			}
		}
	})
}

func TestNarrowerResidencyDropsUnreportedRequests(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.traffic(10*time.Second, 5, fra)
		w.deploy("one", perigee.Policy{Residency: []string{"syd"}})
		w.changeNode(syd, func(n *perigee.Peer) { n.State = perigee.NodeDead }) // so there is no collector
		w.services[fra].Record("shop", request(http.MethodGet, "/patients", "fra", map[string]int{database: 5}), nil)
		time.Sleep(time.Minute)
		synctest.Wait()
		f, _ := w.services[fra].functions.Load("shop")
		if got := f.(*function).batch; !reflect.DeepEqual(got, routestats.Batch{}) {
			w.t.Errorf("%s still has %+v", fra, got)
		}
	})
}

func TestOnlyListedHostsAreProbed(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		ask := probeRequest{"shop", []string{"host:other.example.com:5432", "host:db.example.com:22", "fn:users", "state", database}}
		if found := w.services[fra].probe(w.t.Context(), wdc, ask); len(found) != 1 || found[database] <= 0 {
			w.t.Error(found)
		}
	})
}

func TestHostThatIsNeverProbedDoesNotHoldARouteWhereItRanFirst(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		const anycast = "host:api.example.com:443"
		for range 20 {
			w.services[fra].Record("shop", request(http.MethodPost, "/checkout", "fra", map[string]int{anycast: 3}), map[string]time.Duration{anycast: time.Millisecond})
			time.Sleep(time.Second)
			if id := w.fastest(); id != syd {
				w.t.Fatalf("requests from Sydney run on %s", id)
			}
		}
	})
}

func TestRouteBesideDatabaseAsksForItsStateThere(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		for range 20 {
			w.services[syd].Record("shop", request(http.MethodPost, "/checkout", "syd", map[string]int{database: 4, placement.OwnState: 3}), nil)
			w.services[syd].Record("shop", request(http.MethodPost, "/cart", "syd", map[string]int{placement.OwnState: 3}), nil)
			time.Sleep(time.Second)
		}
		for path, want := range map[string]perigee.Region{"/checkout": "fra", "/cart": "", "/unknown": ""} {
			if got := w.services[syd].Anchor(w.currentView().Desired.Functions["shop"], http.MethodPost, path, inSydney); got != want {
				w.t.Errorf("the anchor of %s is %q, want %q", path, got, want)
			}
		}
	})
}

func TestRouteStaysThroughDeployAndChangeOfCollector(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.traffic(time.Minute, 5, fra)
		w.deploy("two", perigee.Policy{})
		elsewhere := w.traffic(20*time.Second, 5, fra)
		w.changeNode(collectorOf(w.currentView(), "shop"), func(n *perigee.Peer) { n.Draining = true })
		if elsewhere += w.traffic(learningPeriod, 5, fra); elsewhere > 0 {
			w.t.Errorf("%d requests left the database", elsewhere)
		}
		w.deploy("three", perigee.Policy{})
		w.traffic(30*time.Second, 0, syd)
	})
}

func TestFunctionWithoutCallsHasNoState(t *testing.T) {
	s, hello := New(Config{}), &perigee.Function{Name: "hello", Live: &perigee.Revision{Manifest: perigee.Manifest{Next: "files"}}}
	if s.RouteCost(hello, http.MethodGet, "/", inSydney) != nil || Measures(hello) {
		t.Error("it is measured")
	}
	if n := testing.AllocsPerRun(100, func() { s.RouteCost(hello, http.MethodGet, "/", inSydney) }); n > 0 {
		t.Errorf("%v allocations per request", n)
	}
	s.functions.Range(func(name, _ any) bool {
		t.Error(name)
		return true
	})
}

// BenchmarkRequest measures what the gateway and the worker spend on a request that makes no call.
func BenchmarkRequest(b *testing.B) {
	for name, outbound := range map[string][]string{"hello": nil, "measured": {"https://example.com"}} {
		s, fn := New(Config{}), &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Outbound: outbound}}}
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if s.RouteCost(fn, http.MethodGet, "/products/17", inSydney); Measures(fn) {
					s.Record(name, request(http.MethodGet, "/products/17", "syd", nil), nil)
				}
			}
		})
	}
}

func TestNewNodeKnowsTheRoutesOfAQuietFunctionAfterOneRequest(t *testing.T) {
	for _, joining := range []perigee.NodeID{wdc, syd, fra} { // one of them becomes the collector
		simulate(t, perigee.Policy{}, func(w *world) {
			w.changeNode(joining, func(n *perigee.Peer) { n.State = perigee.NodeDead })
			for range 5 {
				w.services[collectorOf(w.currentView(), "shop")].Record("shop", request(http.MethodPost, "/cart", "fra", map[string]int{placement.OwnState: 3}), nil)
			}
			time.Sleep(2*dormantAfter + tickInterval/2)
			w.changeNode(joining, func(n *perigee.Peer) { n.State = perigee.NodeAlive })
			time.Sleep(tickInterval)
			s, fn := w.services[joining], w.currentView().Desired.Functions["shop"]
			s.RouteCost(fn, http.MethodGet, "/", inSydney)
			synctest.Wait()
			if !s.RouteCost(fn, http.MethodPost, "/cart", inSydney).Sequential() {
				w.t.Errorf("%s does not know the route", joining)
			}
		})
	}
}
