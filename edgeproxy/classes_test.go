package edgeproxy

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// withQueries predicts five round trips to a database at the given distance from syd-1, and beside fra-1.
func withQueries(w *world, fromSydney time.Duration) func(*Config) {
	p := placement.Profile{
		Routes:    []placement.RouteProfile{{Name: "GET /", Trips: []placement.RoundTrips{{To: []string{"host:db:1"}, Count: 5}}}},
		Distances: map[string]map[perigee.NodeID]time.Duration{"host:db:1": {"fra-1": 0, "syd-1": fromSydney}},
	}
	costs := p.Costs(w.view.Load().Desired.Functions["hello"], w.view.Load())
	return func(cfg *Config) {
		cfg.ClassCost = func(*perigee.Function, string, string, placement.RouteClass) *placement.RouteCost { return &costs[0] }
	}
}

func respondsAfter(d time.Duration, status int) func(*http.Request) (*http.Response, perigee.Load, error) {
	return func(r *http.Request) (*http.Response, perigee.Load, error) {
		select {
		case <-time.After(d):
			return response(status, 0, http.NoBody), perigee.Load{}, nil
		case <-r.Context().Done():
			return nil, perigee.Load{}, r.Context().Err()
		}
	}
}

// localAfter responds with 204.
func localAfter(delay func(*http.Request) time.Duration) *fakeLocal {
	return newLocal(func(w http.ResponseWriter, r *http.Request) { time.Sleep(delay(r)); w.WriteHeader(204) })
}

func oneSecond(*http.Request) time.Duration { return time.Second }

func TestHostsAndCredentialsAreComparedApart(t *testing.T) {
	for name, mark := range map[string]func(*http.Request){
		"host":        func(r *http.Request) { r.Host = "au.example.com" },
		"credentials": func(r *http.Request) { r.Header.Set("Cookie", "session=1") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld("syd-1", "fra-1")
				w.change(func(m *perigee.Manifest) { m.Routes = append(m.Routes, perigee.Route{Host: "au.example.com"}) })
				local := localAfter(func(r *http.Request) time.Duration {
					if r.Host == testHost && r.Header.Get("Cookie") == "" {
						return 1250 * time.Millisecond
					}
					return 30 * time.Millisecond
				})
				p := newProxy(t, w, "syd-1", local, newHops().on("fra-1", respondsAfter(300*time.Millisecond, 200)), withoutLog, withQueries(w, 250*time.Millisecond))
				if got := sendFor(p, 3*time.Minute, nil); got[204] > got[200]/50 {
					t.Errorf("requests that are faster in Frankfurt (200): %v", got)
				}
				if got := sendFor(p, time.Minute, mark); got[200] > 25 {
					t.Errorf("requests that are faster in Sydney (204): %v", got)
				}
				results := map[perigee.Region]placement.RouteResult{}
				for _, r := range p.RouteResults("hello") {
					results[r.Runs] = r
				}
				equal(t, "median in Sydney", results["syd"].Median, 30*time.Millisecond)
				equal(t, "saved in Frankfurt", results["fra"].Saved(), 950*time.Millisecond)
			})
		})
	}
}

func TestAbandonedRequestsUndoAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("syd-1", "fra-1")
		p := newProxy(t, w, "syd-1", localAfter(oneSecond), newHops().on("fra-1", respondsAfter(time.Hour, 200)), withoutLog, withQueries(w, 250*time.Millisecond))
		for range 40 {
			ctx, cancel := context.WithCancel(t.Context())
			timer := time.AfterFunc(2*time.Second, cancel)
			send(p, request("GET", "/", nil).WithContext(ctx))
			timer.Stop()
		}
		report, _ := p.ExplainHTTP(w.view.Load().Desired.Functions["hello"], "", SteeringOptions{}, request("GET", "/", nil))
		equal(t, "first candidate", report.Candidates[0].Node, "syd-1")
		equal(t, "measured time", report.Result.Median, time.Second)
	})
}

func TestRequestCountsWhenItsClientClosesTheConnection(t *testing.T) {
	giveUp := make(chan context.CancelFunc, 1)
	w, local := newWorld("syd-1"), newLocal(nil)
	w.change(func(m *perigee.Manifest) { m.Outbound = []string{"https://api.example.com"} })
	local.handler = func(ctx context.Context, rw http.ResponseWriter, _ *http.Request) (Result, error) {
		(<-giveUp)()
		<-ctx.Done()
		_ = http.NewResponseController(rw).SetReadDeadline(expiredDeadline) // as the runtime does to stop a guest
		return Result{Start: StartWarm}, ctx.Err()
	}
	p := newProxy(t, w, "syd-1", local, newHops(), withoutLog)
	server := httptest.NewServer(p)
	for range 2 { // a class without a chosen region reports one after two results there
		ctx, cancel := context.WithCancel(t.Context())
		giveUp <- cancel
		r, _ := http.NewRequestWithContext(ctx, "GET", server.URL, nil)
		r.Host = testHost
		if resp, err := server.Client().Do(r); err == nil {
			resp.Body.Close()
		}
	}
	server.Close() // waits for the handlers
	class := (*p.functionRouting.table.Load())["hello"].liveStats.Load().classes[classKey{host: testHost}]
	equal(t, "region with results", class.Measured().Region, "syd")
}

func TestAbandonedRequestsStayOutOfTheMedian(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("syd-1", "fra-1")
		p := newProxy(t, w, "syd-1", localAfter(oneSecond), newHops().on("fra-1", respondsAfter(300*time.Millisecond, 200)), withoutLog, withQueries(w, 250*time.Millisecond))
		abandon := func() {
			ctx, cancel := context.WithCancel(t.Context())
			defer time.AfterFunc(time.Millisecond, cancel).Stop()
			send(p, request("GET", "/", nil).WithContext(ctx))
		}
		abandon()
		abandon()
		equal(t, "results before any response", len(p.RouteResults("hello")), 0)
		send(p, request("GET", "/", nil))
		got := p.RouteResults("hello")[0]
		equal(t, "requests", got.Requests, 1)
		equal(t, "median", got.Median, 300*time.Millisecond)
	})
}

func TestColdNearestReplicaStaysInTheComparison(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, hops := newWorld("syd-1", "fra-1"), newHops().on("fra-1", respondsAfter(300*time.Millisecond, 200))
		p := newProxy(t, w, "syd-1", localAfter(oneSecond), hops, withoutLog, withQueries(w, 250*time.Millisecond))
		sendFor(p, time.Minute, nil)
		w.changeNode("syd-1", func(n *perigee.Peer) { n.Revisions = map[perigee.RevisionID]perigee.Warmth{testRev: perigee.Held} })
		hops.on("fra-1", respondsAfter(3*time.Second, 200))
		sendFor(p, time.Minute, nil)
		if got := sendFor(p, time.Minute, nil); got[200] > got[204]/4 {
			t.Errorf("requests in Sydney (204) and in Frankfurt (200), which has become slow: %v", got)
		}
	})
}

func TestDeployKeepsARouteWhereItMeasuredBest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("syd-1", "fra-1")
		p := newProxy(t, w, "syd-1", localAfter(oneSecond), newHops().on("fra-1", respondsAfter(3*time.Second, 200)), withoutLog, withQueries(w, 250*time.Millisecond))
		sendFor(p, time.Minute, nil)
		for _, id := range []perigee.NodeID{"syd-1", "fra-1"} {
			w.changeNode(id, func(n *perigee.Peer) { n.Revisions = map[perigee.RevisionID]perigee.Warmth{"next": perigee.Warm} })
		}
		fn := *w.view.Load().Desired.Functions["hello"]
		fn.Live, fn.History = &perigee.Revision{ID: "next", Manifest: fn.Live.Manifest}, []perigee.RevisionID{"next"}
		w.set(w.view.Load().Observed.Nodes, &fn)
		rec, _ := send(p, request("GET", "/", nil))
		equal(t, "status of the first request, 204 in Sydney", rec.Code, 204)
		equal(t, "results of the new revision", p.RouteResults("hello")[0].Requests, 1)
	})
}

func TestRouteNamesLeaveAGatewayOutsideTheResidency(t *testing.T) {
	for residency, want := range map[string]int{"syd": 1, "fra": 0} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld("syd-1", "fra-1")
			p := newProxy(t, w, "syd-1", localAfter(oneSecond), newHops().on("fra-1", respondsAfter(300*time.Millisecond, 200)), withoutLog, withQueries(w, 250*time.Millisecond))
			go func() { _ = p.Run(t.Context()) }()
			sendFor(p, 10*time.Second, nil)
			w.change(func(m *perigee.Manifest) { m.Placement.Residency = []string{residency} })
			time.Sleep(routeResidencyInterval)
			synctest.Wait()
			s := (*p.functionRouting.table.Load())["hello"].liveStats.Load()
			equal(t, "classes with residency "+residency, len(s.classes), want)
			equal(t, "trackers with residency "+residency, len(s.routes), want)
		})
	}
}

func TestExplorationKeepsToThePlacementRules(t *testing.T) {
	for name, policy := range map[string]perigee.Policy{"none": {}, "forbid": {Forbid: []string{"fra"}}, "prefer": {Prefer: []string{"syd"}}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, hops := newWorld("syd-1", "fra-1"), newHops().on("fra-1", respondsAfter(300*time.Millisecond, 200))
				w.change(func(m *perigee.Manifest) { m.Placement = policy })
				p := newProxy(t, w, "syd-1", localAfter(oneSecond), hops, withoutLog, withQueries(w, 0))
				sendFor(p, 2*time.Minute, nil)
				equal(t, "Frankfurt was tried", len(hops.tried()) > 0, name == "none")
			})
		})
	}
}

func TestSlowReplicaKeepsItsTrafficIfTheOtherIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, delay := newWorld("fra-1", "wdc-1"), time.Millisecond
		w.change(func(m *perigee.Manifest) { m.Outbound = []string{"https://api.example.com"} })
		local := localAfter(func(*http.Request) time.Duration { return delay })
		p := newProxy(t, w, "fra-1", local, newHops().on("wdc-1", respondsAfter(100*time.Millisecond, 403)), withoutLog)
		sendFor(p, 10*time.Second, nil)
		delay = time.Second
		equal(t, "refused requests", sendFor(p, 2*time.Minute, nil)[403], 3)
		if got := p.Ejected(); len(got) != 1 || got[0].Node != "wdc-1" || !strings.Contains(got[0].Cause, "status 4xx") {
			t.Errorf("ejected: %+v", got)
		}
	})
}

func TestClassesAreBoundedAndIdleOnesMakeRoom(t *testing.T) {
	var s revisionStats
	now := time.Unix(1e9, 0)
	for i := range 10 * maxClasses {
		s.class(classKey{host: strconv.Itoa(i)}, now).usedAt = now
	}
	equal(t, "classes", len(s.classes), maxClasses+1)
	s.class(classKey{host: "new"}, now.Add(2*classIdleTime))
	equal(t, "classes after a pause", len(s.classes), 1)
}
