package edgeproxy

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// This simulation runs all mechanisms that judge a place together, in a real gateway in Sydney with a peer in Frankfurt. Each
// is needed by one scenario: testdata/mutants.txt switches it off, and docs/internals/routing.md has the results.

// placeBehavior is how a node answers /shop.
type placeBehavior struct {
	millis int // including the way from Sydney
	status int // 0 = 200
}

const (
	statusSilent = -1 // the node accepts no request
	oneBadClient = -1 // instead of a share, one client sends three bad requests every ten seconds
)

type placePhase struct {
	seconds  int
	syd, fra placeBehavior
}

type placeScenario struct {
	name      string
	perSecond int
	queries   bool          // /shop has five round trips
	toData    time.Duration // the predicted time of each from Sydney
	buggy     float64       // this share of its requests fails on every node
	phases    []placePhase

	// In the last phase, a request is harmed if its place makes it fail, or take longer than goodMillis.
	goodMillis, mostHarmed int
}

func placeScenarios() []placeScenario {
	type b = placeBehavior
	const ocean = 250 * time.Millisecond
	quick, slow, away := b{10, 0}, b{1250, 0}, b{300, 0}
	return []placeScenario{
		{"silent_peer", 10, true, ocean, 0, []placePhase{{20, slow, away}, {60, slow, b{750, statusSilent}}}, 1250, 60},
		{"errors_everywhere", 10, false, 0, 0.2, []placePhase{{60, quick, away}}, 10, 200},
		{"bad_client", 10, false, 0, oneBadClient, []placePhase{{60, quick, away}}, 10, 35},
		{"failing_replica", 10, false, 0, 0, []placePhase{{10, quick, away}, {60, b{10, 500}, away}}, 300, 35},
		{"wrong_prediction", 10, true, ocean, 0, []placePhase{{60, slow, b{5000, 0}}}, 1250, 50},
		{"hidden_gain", 10, true, 0, 0, []placePhase{{60, slow, away}}, 300, 200},
		{"recovery", 1, true, ocean, 0, []placePhase{{300, slow, away}, {300, slow, b{3000, 0}}, {600, slow, away}}, 300, 60},
		{"hanging_region", 10, true, ocean, 0, []placePhase{{20, slow, away}, {60, slow, b{25000, 0}}}, 1250, 150},
		{"refused_region", 10, false, 0, 0, []placePhase{{10, quick, away}, {60, slow, b{300, 403}}}, 1250, 20},
	}
}

func TestGatewayAvoidsBadPlaces(t *testing.T) {
	for _, s := range placeScenarios() {
		t.Run(s.name, func(t *testing.T) {
			for range 4 { // routing is random, so one unlucky run proves nothing
				var harmed, pagesMoved int
				synctest.Test(t, func(t *testing.T) { harmed, pagesMoved = s.run(t) })
				t.Logf("%s: %d requests harmed, %d home pages moved", s.name, harmed, pagesMoved)
				if harmed <= s.mostHarmed && pagesMoved == 0 {
					return
				}
			}
			t.Errorf("want at most %d requests harmed, and no home page moved", s.mostHarmed)
		})
	}
}

// run sends the requests for /shop. Beside them, /invoice/N fails on every node, and the home page works on every node.
func (s placeScenario) run(t *testing.T) (harmed, pagesMoved int) {
	var phase atomic.Pointer[placePhase]
	p := s.newGateway(t, &phase)
	var mu sync.Mutex
	var running sync.WaitGroup
	visit := func(path string, n int, counts bool) {
		r, began := request("GET", path, nil), time.Now()
		r.RemoteAddr = fmt.Sprintf("192.0.2.%d:1", rand.IntN(200))
		buggy := strings.HasPrefix(path, "/invoice/") || (path == "/shop" && rand.Float64() < s.buggy)
		if s.buggy == oneBadClient && path == "/shop" && n%100 < 3 {
			buggy, r.RemoteAddr = true, "192.0.2.255:1"
		}
		if buggy {
			r.Header.Set("Bug", "1")
		}
		rec, _ := send(p, r)
		receipt, _ := ReceiptOf(rec.Header())
		mu.Lock()
		defer mu.Unlock()
		switch {
		case path == "/" && receipt.Region != "syd":
			pagesMoved++
		case counts && ((rec.Code != 200 && !buggy) || int(time.Since(began).Milliseconds()) > s.goodMillis):
			harmed++
		}
	}
	for i := range s.phases {
		phase.Store(&s.phases[i])
		for n := range s.phases[i].seconds * s.perSecond {
			running.Go(func() { visit("/shop", n, i == len(s.phases)-1) })
			switch n % 5 {
			case 0:
				running.Go(func() { visit("/", n, false) })
			case 2:
				running.Go(func() { visit(fmt.Sprint("/invoice/", n), n, false) })
			}
			time.Sleep(time.Second / time.Duration(s.perSecond))
		}
	}
	running.Wait()
	return harmed, pagesMoved
}

func (s placeScenario) newGateway(t *testing.T, phase *atomic.Pointer[placePhase]) *Proxy {
	respond := func(r *http.Request, b placeBehavior, wayMillis int) int {
		if r.URL.Path != "/shop" && b.status != statusSilent {
			b = placeBehavior{millis: wayMillis + 10}
		}
		time.Sleep(time.Duration(b.millis) * time.Millisecond)
		if r.Header.Get("Bug") != "" && b.status != statusSilent {
			return 500
		}
		return cmp.Or(b.status, 200)
	}
	local := newLocal(func(w http.ResponseWriter, r *http.Request) { w.WriteHeader(respond(r, phase.Load().syd, 0)) })
	hops := newHops().on("fra-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
		status := respond(r, phase.Load().fra, 290)
		if status == statusSilent {
			return refuses("fra-1", perigee.RefusedSilent)(r)
		}
		return response(status, 0, http.NoBody), perigee.Load{Slots: 1000}, nil
	})
	trips := placement.RoundTrips{To: []string{"host:db:1"}, Count: 1}
	if s.queries {
		trips.Count = 5
	}
	profile := placement.Profile{
		Routes:    []placement.RouteProfile{{Name: "GET /"}, {Name: "GET /invoice/*"}, {Name: "GET /shop", Trips: []placement.RoundTrips{trips}}},
		Distances: map[string]map[perigee.NodeID]time.Duration{"host:db:1": {"fra-1": 0, "syd-1": s.toData}},
	}
	w := newWorld("syd-1", "fra-1")
	costs := profile.Costs(w.view.Load().Desired.Functions["hello"], w.view.Load())
	return newProxy(t, w, "syd-1", local, hops, withoutLog, func(cfg *Config) {
		cfg.ClassCost = func(_ *perigee.Function, _, path string, _ placement.RouteClass) *placement.RouteCost {
			switch path {
			case "/":
				return &costs[0]
			case "/shop":
				return &costs[2]
			}
			return &costs[1]
		}
	})
}
