package routestats

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/placement"
)

var visitor = placement.RouteClass{Host: "shop.example.com", From: "syd"}

// site is a worker and its collector.
type site struct {
	batch   Batch
	learner Learner
	routes  []placement.RouteProfile
	now     time.Time

	class   placement.RouteClass // of the next requests
	partial bool
}

func (s *site) request(line string, trips int) {
	method, path, _ := strings.Cut(line, " ")
	var steps map[string]int
	if trips > 0 {
		steps = map[string]int{"state": trips}
	}
	s.batch.Add(Request{Method: method, Path: path, Class: s.class, Steps: steps, Partial: s.partial}, s.learner.routes)
}

func (s *site) report() {
	s.now = s.now.Add(5 * time.Second)
	s.learner.Add(s.batch.Take(), s.now)
	s.routes = s.learner.Routes(s.now)
}

func (s *site) expect(t *testing.T, line, name string, trips float64) {
	t.Helper()
	method, path, _ := strings.Cut(line, " ")
	var got placement.RouteProfile
	if i, ok := NewMatcher(s.routes).Match(method, path, s.class); ok {
		got = s.routes[i]
	}
	count := 0.0
	for _, trip := range got.Trips {
		count += trip.Count
	}
	if got.Name != name || math.Abs(count-trips) > 0.25 {
		t.Errorf("%s has the route %q with %.2f round trips, want %q with %v", line, got.Name, count, name, trips)
	}
}

func randomWord(r *rand.Rand) string {
	word := make([]byte, 8)
	for i := range word {
		word[i] = byte('a' + r.IntN(26))
	}
	return string(word)
}

func TestRoutesSeparateMethodsAndGeneralizeIdentifiers(t *testing.T) {
	s, r := &site{class: visitor}, rand.New(rand.NewPCG(1, 1))
	for i := range 20 {
		s.request("GET /cart", 0)
		s.request("POST /cart/", 4)
		s.request(fmt.Sprint("GET /api/v2/orders/", i), 2)
		s.request("GET /users/"+randomWord(r)+"/avatar", 0)
		s.request("GET /users/"+randomWord(r)+"/feed", 7)
		s.request("GET /users/me/feed", 3)
		s.request("GET /reset/anna@example.com", 2)
	}
	s.request("GET /once", 9)
	s.report()
	s.expect(t, "GET /cart", "GET /cart", 0)
	s.expect(t, "POST //cart", "POST /cart", 4)
	s.expect(t, "GET /api/v2/orders/0f8fad5b-d9cb-469f-a165-70867728950e", "GET /api/v2/orders/*", 2)
	s.expect(t, "GET /users/bob/avatar", "GET /users/*/avatar", 0)
	s.expect(t, "GET /users/bob/feed", "GET /users/*/feed", 7)
	s.expect(t, "GET /users/me/feed", "GET /users/me/feed", 3)
	s.expect(t, "GET /reset/anna@example.com", "GET /reset/*", 2)
	s.expect(t, "GET /once", "", 0)
	s.expect(t, "DELETE /cart", "", 0)
}

// The scanner arrives first, sends a thousand times as many requests, and repeats each path to make it look like a route.
func TestScannerNeitherGrowsTablesNorDisplacesRoutes(t *testing.T) {
	s, r := &site{class: visitor}, rand.New(rand.NewPCG(2, 2))
	for range 20 {
		for range 500 {
			line := []string{"GET", "POST", randomWord(r)}[r.IntN(3)] + " " + strings.Repeat("/"+randomWord(r), 1+r.IntN(8))
			for range 4 {
				s.request(line, 0)
			}
		}
		s.request("POST /checkout", 5)
		s.request("POST /checkout", 5)
		samples := len(s.batch.samples)
		if s.report(); samples > 2*maxBatchPaths+MaxRoutes || len(s.learner.paths) > maxPaths || len(s.routes) > MaxRoutes {
			t.Fatalf("%d samples, %d paths, %d routes", samples, len(s.learner.paths), len(s.routes))
		}
	}
	s.expect(t, "POST /checkout", "POST /checkout", 5)
	s.expect(t, "POST /xmlrpc.php", "POST /*", 0)
}

func TestHostsThatClientsChooseAreBounded(t *testing.T) {
	s, r := &site{class: visitor}, rand.New(rand.NewPCG(3, 3))
	for range 10 {
		for i := range 400 {
			s.batch.Add(Request{Method: "GET", Path: "/" + string(rune('a'+i%20)), Class: visitor, Steps: map[string]int{"host:" + randomWord(r) + ":443": 3}}, nil)
		}
		s.report()
		var hosts []string
		for _, route := range s.routes {
			for _, trip := range route.Trips {
				hosts = append(hosts, trip.To...)
			}
		}
		if len(hosts) > MaxDestinations {
			t.Fatalf("%d hosts", len(hosts))
		}
	}
}

func TestRoutesFollowNewCodeAndExpire(t *testing.T) {
	s := &site{class: visitor}
	traffic := func(reports, trips int) {
		for range reports {
			for range 50 {
				s.request("GET /", trips)
			}
			s.report()
		}
	}
	traffic(60, 6)
	if rate := s.routes[0].Rates["syd"]; math.Abs(rate-10) > 1 {
		t.Errorf("%.1f requests per second, want 10", rate)
	}
	s.learner.Reconsider()
	s.expect(t, "GET /", "GET /", 6)
	traffic(2, 0)
	s.expect(t, "GET /", "GET /", 0)
	s.now = s.now.Add(forgetAfter)
	s.report()
	s.expect(t, "GET /", "", 0)
}

func FuzzRequestMatchesItsOwnRoute(f *testing.F) {
	f.Add("GET", "/a/1/b//c/d/e/f")
	f.Add("x y", "* /\x00\xff/..")
	f.Fuzz(func(t *testing.T, method, path string) {
		p := appendPattern(nil, method, path)
		name := p.String()
		if _, ok := NewMatcher([]placement.RouteProfile{{Name: name}}).Match(method, path, visitor); !ok || !slices.Equal(parsePattern(name), p) ||
			strings.Count(name, " ") != 1 || len(name) > 8+maxSegments*(1+maxSegmentBytes) {
			t.Errorf("%q", name)
		}
	})
}
