package routestats

import (
	"math/rand/v2"
	"net/http"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/placement"
)

func (s *site) repeat(n int, line string, trips int) {
	for range n {
		s.request(line, trips)
	}
	s.report()
}

func TestClassesThatDifferAreCountedApart(t *testing.T) {
	for _, other := range []placement.RouteClass{
		{Host: visitor.Host, From: "syd", Credentials: true},
		{Host: visitor.Host, From: "fra"},
		{Host: "other.example.com", From: "syd"},
	} {
		s := &site{class: visitor}
		s.repeat(500, "GET /home", 1)
		s.repeat(500, "GET /same", 4)
		s.class = other
		s.repeat(3, "GET /home", 10)
		s.repeat(3, "GET /same", 4)
		successor := &site{now: s.now}
		successor.learner.Adopt(s.routes, s.now)
		successor.report()
		for _, s := range []*site{s, successor} {
			for class, trips := range map[placement.RouteClass]float64{other: 10, visitor: 1, {Host: "new.example.com", From: "wdc"}: 1} {
				s.class = class
				s.expect(t, "GET /home", "GET /home", trips)
				s.expect(t, "GET /same", "GET /same", 4)
			}
			if len(s.routes) != 4 || s.routes[2].Class != (placement.RouteClass{}) {
				t.Errorf("want two classes, the rest of their route, and an undivided route: %+v", s.routes)
			}
		}
	}
}

func TestClassIgnoresSpellingOfHost(t *testing.T) {
	r := &http.Request{Host: "Shop.example.com.:8443", Header: http.Header{}}
	if got := ClassOf(r, "syd"); got != visitor {
		t.Errorf("%+v", got)
	}
	r.Header.Set("Cookie", "session=1")
	if !ClassOf(r, "syd").Credentials {
		t.Error("a cookie is not taken for credentials")
	}
}

func TestClassesAreBounded(t *testing.T) {
	s, r := &site{class: visitor}, rand.New(rand.NewPCG(4, 4))
	s.repeat(5, "GET /", 5)
	for range 10 {
		for range 1000 {
			s.class.Host = randomWord(r)
			for range minRequests {
				s.request("GET /", 0)
			}
		}
		samples := len(s.batch.samples)
		s.report()
		if classes := len(s.learner.byRoute["GET /"].classes); samples > maxBatchHosts+1 || classes > maxCountedClasses || len(s.routes) > MaxClasses+1 {
			t.Fatalf("%d samples, %d classes, %d entries", samples, classes, len(s.routes))
		}
	}
	s.class = visitor
	s.expect(t, "GET /", "GET /", 5)
}

func TestPartialRequestsAreALowerBound(t *testing.T) {
	s := &site{class: visitor, partial: true}
	s.repeat(3, "GET /report", 19)
	s.expect(t, "GET /report", "GET /report", 19)
	s.partial = false
	s.repeat(3, "GET /report", 60)
	s.partial = true
	s.repeat(1000, "GET /report", 1)
	s.repeat(1000, "GET /report", 0)
	s.expect(t, "GET /report", "GET /report", 60)
}

// The function answers the scanner with 200, so nothing tells its requests from the others.
func TestRouteRecoversFromScannerOfItsOwnClass(t *testing.T) {
	s, r := &site{class: visitor}, rand.New(rand.NewPCG(5, 5))
	for _, phase := range []struct{ requests, trips int }{{30, 5}, {200, 0}, {maxBlock + minBlock, 5}} {
		for range phase.requests {
			s.repeat(1, "GET /"+randomWord(r), phase.trips)
		}
	}
	s.expect(t, "GET /page", "GET /*", 5)
}

func TestIdleRouteSurvivesScan(t *testing.T) {
	s, r := &site{class: visitor}, rand.New(rand.NewPCG(6, 6))
	s.repeat(3, "GET /checkout", 5)
	s.now = s.now.Add(48 * time.Hour)
	for range 2 * MaxRoutes {
		s.repeat(4, "GET /"+randomWord(r), 0)
	}
	s.expect(t, "GET /checkout", "GET /checkout", 5)
}

func TestMatcherFallsBackFromLiteralToWildcard(t *testing.T) {
	m := NewMatcher([]placement.RouteProfile{{Name: "GET /anna/about"}, {Name: "GET /*/*"}})
	if i, ok := m.Match("GET", "/anna/photos", visitor); !ok || i != 1 {
		t.Error(i, ok)
	}
}

// Each request makes six round trips or none, with means from 0.9 to 1.5. The first five minutes are for learning.
func TestRandomMixNearThresholdDoesNotFlap(t *testing.T) {
	for seed := range uint64(20) {
		s, r := &site{class: visitor}, rand.New(rand.NewPCG(seed, 7))
		old, changes := &placement.Profile{}, 0
		for report := range 65 * 12 {
			for range []int{3, 10, 40}[seed%3] {
				trips := 0
				if 6*r.Float64() < 0.9+0.03*float64(seed) {
					trips = 6
				}
				s.request("POST /graphql", trips)
			}
			s.report()
			p := &placement.Profile{Routes: s.routes}
			p.Settle(old)
			if report >= 5*12 && p.Routes[0].Sequential() != old.Routes[0].Sequential() {
				changes++
			}
			old = p
		}
		if changes > 1 {
			t.Errorf("seed %d: %d changes in an hour", seed, changes)
		}
	}
}

func TestChangeIsFollowedWhereverItFallsInABlock(t *testing.T) {
	for before := minRequests; before < 3*maxBlock; before++ {
		s := &site{class: visitor}
		for range before {
			s.repeat(1, "GET /", 5)
		}
		for range 2 * minBlock {
			s.repeat(1, "GET /", 0)
		}
		s.expect(t, "GET /", "GET /", 0)
	}
}

func TestWriteTransactionsAreAShareOfTheRouteAndNoDestination(t *testing.T) {
	s := &site{class: visitor}
	for range 50 {
		s.batch.Add(Request{Method: "POST", Path: "/checkout", Class: visitor, Steps: map[string]int{"state": 4, WriteLock: 1}}, nil)
		s.request("POST /checkout", 4)
	}
	s.report()
	successor := &site{now: s.now, class: visitor}
	successor.learner.Adopt(s.routes, s.now)
	successor.report()
	for _, s := range []*site{s, successor} {
		if r := s.routes[0]; r.WriteLocks != 0.5 || len(r.Trips) != 1 || r.Trips[0].Count != 4 {
			t.Errorf("%+v", r)
		}
	}
}
