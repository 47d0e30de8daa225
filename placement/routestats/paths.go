package routestats

import (
	"maps"
	"math"
	"slices"
	"time"
)

// importanceWindow is the time constant of the requests that make a pattern important.
const importanceWindow = time.Hour

// pathStats holds what decides whether a pattern becomes a route.
type pathStats struct {
	pattern   pattern
	seen      int     // all requests
	recent    float64 // requests, decayed until updatedAt
	trips     float64 // mean round trips of the recent requests
	updatedAt time.Time

	pending []timedSample // not yet counted for a route
	latest  []timedSample // the last few of the others, from which a new route starts
}

type timedSample struct {
	Sample
	at time.Time
}

func decay(elapsed, window time.Duration) float64 {
	return math.Exp(-float64(max(0, elapsed)) / float64(window))
}

// merge adds the requests of o to s.
func (s *pathStats) merge(o *pathStats, now time.Time) {
	own, other := s.recentAt(now), o.recentAt(now)
	if other > 0 {
		s.trips = (own*s.trips + other*o.trips) / (own + other)
	}
	s.seen, s.recent, s.updatedAt = s.seen+o.seen, own+other, now
	s.pending = append(s.pending, o.pending...)
}

func (s *pathStats) recentAt(now time.Time) float64 {
	return s.recent * decay(now.Sub(s.updatedAt), importanceWindow)
}

// takeSamples returns the samples that the pattern's route has not counted yet.
func (s *pathStats) takeSamples(isNewRoute bool) []timedSample {
	if len(s.pending) == 0 && !isNewRoute {
		return nil
	}
	pending, all := s.pending, slices.Concat(s.latest, s.pending)
	s.pending, s.latest = nil, slices.Clone(all[max(0, len(all)-(minRequests-1)):])
	if isNewRoute {
		return all
	}
	return pending
}

// hasCalled reports whether one of the latest requests has called one of some destinations.
func (s *pathStats) hasCalled(destinations []string) bool {
	for _, to := range destinations {
		called := func(t timedSample) bool { return hasDestination(t.Steps, to) }
		if slices.ContainsFunc(s.pending, called) || slices.ContainsFunc(s.latest, called) {
			return true
		}
	}
	return false
}

// importance never falls to zero for a pattern that was repeated, so that a scan at night displaces no idle route.
func (s *pathStats) importance(now time.Time) float64 {
	requests := s.recentAt(now)
	if s.seen >= minRequests {
		requests++
	}
	return importance(requests, s.trips)
}

// importance decides which patterns and classes keep their own statistics. Round trips weigh heavily, so that a rare
// checkout outranks a popular page that needs no data.
func importance(requests, trips float64) float64 { return requests * (1 + 20*min(trips, 10)) }

// routeNames groups patterns into at most MaxRoutes routes, and returns their sorted names.
func routeNames(paths []*pathStats, urgent []string, now time.Time) []string {
	g := grouping{now: now, urgent: urgent}
	for g.divide(paths, nil); len(g.routes) > MaxRoutes; g.divide(paths, nil) {
		g.routes, g.minImportance = nil, max(1, 2*g.minImportance)
	}
	slices.Sort(g.routes)
	return g.routes
}

// grouping is one attempt to group patterns into routes.
type grouping struct {
	now           time.Time
	urgent        []string // see Learner.Urgent
	minImportance float64
	routes        []string
}

// divide groups the patterns below a prefix by their next part. A part stays literal if it has enough requests of its
// own, and the others share a wildcard.
func (g *grouping) divide(paths []*pathStats, prefix pattern) {
	var here, rare []*pathStats
	byPart := map[string][]*pathStats{}
	for _, s := range paths {
		if len(s.pattern) == len(prefix) {
			here = append(here, s)
		} else {
			byPart[s.pattern[len(prefix)]] = append(byPart[s.pattern[len(prefix)]], s)
		}
	}
	if g.isEnough(here) || g.isUrgent(here) {
		g.routes = append(g.routes, prefix.String())
	}
	for _, part := range slices.Sorted(maps.Keys(byPart)) {
		if len(prefix) == 0 || (part != wildcard && g.isEnough(byPart[part])) { // a method is never a wildcard
			g.divide(byPart[part], append(prefix, part))
		} else {
			rare = append(rare, byPart[part]...)
		}
	}
	if g.isEnough(rare) || g.isUrgent(rare) {
		g.divide(rare, append(prefix, wildcard))
	}
}

// isUrgent reports whether some patterns need a route however few requests they have. It makes no part literal, so the pages
// of one kind share a wildcard instead of each failing once.
func (g *grouping) isUrgent(paths []*pathStats) bool {
	return slices.ContainsFunc(paths, func(s *pathStats) bool { return s.hasCalled(g.urgent) && s.importance(g.now) >= g.minImportance })
}

func (g *grouping) isEnough(paths []*pathStats) bool {
	seen, importance := 0, 0.0
	for _, s := range paths {
		seen += s.seen
		if g.minImportance > 0 {
			importance += s.importance(g.now)
		}
	}
	return seen >= minRequests && importance >= g.minImportance
}
