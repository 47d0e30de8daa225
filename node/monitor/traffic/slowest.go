package traffic

import (
	"cmp"
	"context"
	"slices"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// backlog is find for the requests with which a stream begins.
func (s *Service) backlog(ctx context.Context, query requestQuery, f *follower) ([]request, *admin.Kept, error) {
	q := &query.filter.query
	query.last = q.Last
	if q.Slowest > 0 {
		query.last = maxRecentRequests + maxNotableRequests
	}
	all, kept, err := s.find(ctx, &query, f)
	if q.Slowest == 0 {
		return all[max(len(all)-q.Last, 0):], kept, err
	}

	slices.SortFunc(all, func(a, b request) int { return cmp.Compare(b.Duration, a.Duration) })
	return firstOfEachRoute(all, q, func(r request) string { return r.Function + " " + routestats.RouteOf(r.Method, r.Path) }), kept, err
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
