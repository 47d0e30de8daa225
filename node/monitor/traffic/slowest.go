package traffic

import (
	"cmp"
	"math"
	"slices"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// backlog is Recorder.search for the buffered requests with which a query begins.
func (s *Service) backlog(match func(*request) bool, q *admin.TailQuery, f *follower) ([]request, error) {
	if q.Slowest == 0 {
		return s.cfg.Recorder.search(match, q.Last, f)
	}
	all, err := s.cfg.Recorder.search(match, math.MaxInt, f)
	slices.SortFunc(all, func(a, b request) int { return cmp.Compare(b.Duration, a.Duration) })
	return firstOfEachRoute(all, q, func(r request) string { return r.Function + " " + routestats.RouteOf(r.Method, r.Path) }), err
}

// Slowest returns the requests that a query with Slowest selects, slowest first. It reorders events, which must all have
// a Request.
func Slowest(events []admin.TailEvent, q *admin.TailQuery) []admin.TailEvent {
	events = slices.DeleteFunc(events, func(e admin.TailEvent) bool { return e.Request.IsObjectEvent() })
	slices.SortStableFunc(events, func(a, b admin.TailEvent) int { return cmp.Compare(b.Request.Millis, a.Request.Millis) })
	return firstOfEachRoute(events, q, func(e admin.TailEvent) string {
		return e.Request.Function + " " + routestats.RouteOf(e.Request.Method, e.Request.Path)
	})
}

func firstOfEachRoute[T any](list []T, q *admin.TailQuery, routeOf func(T) string) (first []T) {
	counts := map[string]int{}
	for i := 0; i < len(list) && len(first) < q.Last; i++ {
		if route := routeOf(list[i]); counts[route] < q.Slowest {
			counts[route]++
			first = append(first, list[i])
		}
	}
	return first
}
