package edgeproxy

import (
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// sendBusily sends ten requests a second without waiting for their responses, and counts the statuses.
func sendBusily(p *Proxy, d time.Duration) map[int]int {
	var mu sync.Mutex
	var running sync.WaitGroup
	statuses := map[int]int{}
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		running.Go(func() {
			rec, _ := send(p, request("GET", "/", nil))
			mu.Lock()
			defer mu.Unlock()
			statuses[rec.Code]++
		})
	}
	running.Wait()
	return statuses
}

func TestBusyRouteFallsBackWhileItsRequestsHang(t *testing.T) {
	for name, status := range map[string]int{"slow": 202, "timeout": 504} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, hops := newWorld("syd-1", "fra-1"), newHops().on("fra-1", respondsAfter(300*time.Millisecond, 200))
				p := newProxy(t, w, "syd-1", localAfter(oneSecond), hops, withoutLog, withQueries(w, 250*time.Millisecond))
				sendBusily(p, 20*time.Second)
				hops.on("fra-1", respondsAfter(25*time.Second, status))
				time.AfterFunc(20*time.Second, func() { equal(t, "reported region", p.RouteResults("hello")[0].Runs, "syd") })
				if got := sendBusily(p, time.Minute); got[status] > 100 { // 250 arrive before the first result
					t.Errorf("requests in Sydney (204) and in Frankfurt, where they hang: %v", got)
				}
				hops.on("fra-1", respondsAfter(300*time.Millisecond, 200))
				sendBusily(p, time.Minute)
				if got := sendBusily(p, 10*time.Second); got[200] < 50 {
					t.Errorf("requests in Sydney (204) and in Frankfurt (200) after the recovery: %v", got)
				}
			})
		})
	}
}

func TestRushOnOneRouteLeavesPagesAtTheEdge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("syd-1", "wdc-1")
		oneCall := []placement.RoundTrips{{To: []string{"host:api:443"}, Count: 1}}
		profile := placement.Profile{Routes: []placement.RouteProfile{{Name: "GET /"}, {Name: "GET /api", Trips: oneCall}}}
		costs := profile.Costs(w.view.Load().Desired.Functions["hello"], w.view.Load())
		withRoutes := func(cfg *Config) {
			cfg.ClassCost = func(_ *perigee.Function, _, path string, _ placement.RouteClass) *placement.RouteCost {
				switch {
				case costs == nil:
					return nil
				case path == "/api":
					return &costs[1]
				}
				return &costs[0]
			}
		}
		var pagesForwarded atomic.Int64
		local := localAfter(func(r *http.Request) time.Duration {
			if r.URL.Path == "/api" {
				return 600 * time.Millisecond
			}
			return time.Millisecond
		})
		hops := newHops().on("wdc-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
			if r.URL.Path == "/" {
				pagesForwarded.Add(1)
			}
			return respondsAfter(250*time.Millisecond, 200)(r)
		})
		p := newProxy(t, w, "syd-1", local, hops, withoutLog, withRoutes)
		sendFor(p, 10*time.Second, nil)
		n := 0
		sendFor(p, time.Minute, func(r *http.Request) {
			n++
			if n%10 != 0 {
				r.URL.Path = "/api"
			}
		})
		equal(t, "pages that were forwarded", pagesForwarded.Load(), 0)
		equal(t, "routes with results", len(p.RouteResults("hello")), 2)
	})
}
