package routestats

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// MaxRoutes is the maximum number of routes per function.
	MaxRoutes = 64
	// MaxDestinations is the maximum number of destinations in the routes of one function.
	MaxDestinations = 16

	maxPaths    = 1024 // patterns that are remembered
	minRequests = 3    // requests that make a pattern a route

	rateWindow  = time.Minute      // time constant of the request rates
	tripsWindow = 10 * time.Second // time constant of the mean round trips, unless it covers fewer than minMemory requests
	minMemory   = 30
	forgetAfter = 30 * time.Minute

	minRate  = 0.001 // requests per second from a region that are reported
	minCount = 0.05  // mean round trips to a destination that are reported
)

// Learner derives the routes of one function from the samples of all its workers. The zero value is ready.
type Learner struct {
	paths     map[string]*pathStats
	routes    *Matcher // the latest result
	startedAt time.Time
}

// pathStats holds the requests with one pattern.
type pathStats struct {
	pattern   pattern
	seen      int                        // all requests
	recent    map[perigee.Region]float64 // requests by entry region, decayed until updatedAt
	trips     map[string]float64         // mean steps per request, by set of destinations
	memory    float64                    // the number of requests that trips represents
	updatedAt time.Time
}

// Add merges a worker's samples.
func (l *Learner) Add(samples []Sample, now time.Time) {
	if l.paths == nil {
		l.paths, l.startedAt = map[string]*pathStats{}, now
	}
	for _, s := range samples {
		if s.Requests <= 0 {
			continue
		}
		n := float64(s.Requests)
		one := &pathStats{seen: s.Requests, recent: map[perigee.Region]float64{s.From: n}, trips: map[string]float64{}, memory: n, updatedAt: now}
		for to, steps := range s.Steps {
			one.trips[to] = float64(max(0, steps)) / n
		}
		l.stats(parsePattern(s.Route), now).merge(one, now)
		if len(l.paths) > maxPaths {
			l.compact(now)
		}
	}
}

// Reconsider lets the next few requests of each route outweigh the earlier ones. Call it when the code has changed.
func (l *Learner) Reconsider() {
	for _, s := range l.paths {
		s.memory = min(s.memory, minRequests)
	}
}

func (l *Learner) stats(p pattern, now time.Time) *pathStats {
	name := p.String()
	if l.paths[name] == nil {
		l.paths[name] = newPathStats(p, now)
	}
	return l.paths[name]
}

func newPathStats(p pattern, now time.Time) *pathStats {
	return &pathStats{pattern: p, recent: map[perigee.Region]float64{}, trips: map[string]float64{}, updatedAt: now}
}

func decay(elapsed, window time.Duration) float64 {
	return math.Exp(-float64(max(0, elapsed)) / float64(window))
}

// merge adds the requests of o to s.
func (s *pathStats) merge(o *pathStats, now time.Time) {
	own, other := s.memoryAt(now), o.memoryAt(now)
	for to := range s.trips {
		if s.trips[to] *= own / (own + other); s.trips[to] < minCount/10 && o.trips[to] == 0 {
			delete(s.trips, to)
		}
	}
	for to, mean := range o.trips {
		if s.trips[to] > 0 || len(s.trips) < 2*maxDestinationSets {
			s.trips[to] += mean * other / (own + other)
		}
	}
	for region := range s.recent {
		s.recent[region] *= decay(now.Sub(s.updatedAt), rateWindow)
	}
	for region, n := range o.recent {
		s.recent[region] += n * decay(now.Sub(o.updatedAt), rateWindow)
	}
	s.seen, s.memory, s.updatedAt = s.seen+o.seen, own+other, now
}

func (s *pathStats) memoryAt(now time.Time) float64 {
	return max(min(s.memory, minMemory), s.memory*decay(now.Sub(s.updatedAt), tripsWindow))
}

// importance decides which patterns keep their own statistics. Round trips weigh heavily, so that a rare checkout
// outranks a popular page that needs no data.
func (s *pathStats) importance(now time.Time) float64 {
	requests, trips := 0.0, 0.0
	for _, n := range s.recent {
		requests += n
	}
	for _, mean := range s.trips {
		trips += mean
	}
	return requests * decay(now.Sub(s.updatedAt), rateWindow) * (1 + 20*min(trips, 10))
}

// compact merges the less important half of the patterns into more general ones.
func (l *Learner) compact(now time.Time) {
	type ranked struct {
		name       string
		importance float64
	}
	var all []ranked
	for name, s := range l.paths {
		all = append(all, ranked{name, s.importance(now)})
	}
	slices.SortFunc(all, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(a.importance, b.importance), cmp.Compare(a.name, b.name))
	})
	for _, r := range all[:len(all)/2] {
		s := l.paths[r.name]
		if general := l.routes.generalize(s.pattern); general != r.name {
			delete(l.paths, r.name)
			l.stats(parsePattern(general), now).merge(s, now)
		}
	}
}

// Routes returns the current routes, sorted by name.
func (l *Learner) Routes(now time.Time) []placement.RouteProfile {
	maps.DeleteFunc(l.paths, func(_ string, s *pathStats) bool { return now.Sub(s.updatedAt) > forgetAfter })
	var all []*pathStats
	for _, name := range slices.Sorted(maps.Keys(l.paths)) {
		all = append(all, l.paths[name])
	}
	g := grouping{now: now}
	for g.divide(all, nil); len(g.routes) > MaxRoutes; g.divide(all, nil) {
		g.routes, g.minImportance = nil, max(0.1, 2*g.minImportance)
	}
	// While the window is still filling, the requests have arrived within a shorter time.
	seconds := max(1, rateWindow.Seconds()*(1-decay(now.Sub(l.startedAt), rateWindow)))
	routes, names, destinations := []placement.RouteProfile{}, []string(nil), mostUsedDestinations(g.routes, now)
	for _, s := range g.routes {
		routes = append(routes, s.profile(seconds, destinations))
	}
	slices.SortFunc(routes, func(a, b placement.RouteProfile) int { return cmp.Compare(a.Name, b.Name) })
	for _, r := range routes {
		names = append(names, r.Name)
	}
	l.routes = NewMatcher(names)
	return routes
}

// grouping is one attempt to group patterns into routes.
type grouping struct {
	now           time.Time
	minImportance float64
	routes        []*pathStats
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
	if g.isEnough(here) {
		route := newPathStats(slices.Clone(prefix), g.now)
		for _, s := range here {
			route.merge(s, g.now)
		}
		g.routes = append(g.routes, route)
	}
	for _, part := range slices.Sorted(maps.Keys(byPart)) {
		if len(prefix) == 0 || part != wildcard && g.isEnough(byPart[part]) { // a method is never a wildcard
			g.divide(byPart[part], append(prefix, part))
		} else {
			rare = append(rare, byPart[part]...)
		}
	}
	if g.isEnough(rare) {
		g.divide(rare, append(prefix, wildcard))
	}
}

func (g *grouping) isEnough(paths []*pathStats) bool {
	seen, importance := 0, 0.0
	for _, s := range paths {
		if seen += s.seen; g.minImportance > 0 {
			importance += s.importance(g.now)
		}
	}
	return seen >= minRequests && importance >= g.minImportance
}

// mostUsedDestinations returns at most MaxDestinations. A function that calls the hosts which its clients name has more.
func mostUsedDestinations(routes []*pathStats, now time.Time) []string {
	use := map[string]float64{}
	for _, s := range routes {
		for set, mean := range s.trips {
			for to := range strings.FieldsSeq(set) {
				use[to] += mean * s.importance(now)
			}
		}
	}
	names := slices.SortedFunc(maps.Keys(use), func(a, b string) int { return cmp.Or(cmp.Compare(use[b], use[a]), cmp.Compare(a, b)) })
	return names[:min(len(names), MaxDestinations)]
}

func (s *pathStats) profile(seconds float64, destinations []string) placement.RouteProfile {
	r := placement.RouteProfile{Name: s.pattern.String(), Rates: map[perigee.Region]float64{}}
	for region, n := range s.recent {
		if n/seconds >= minRate {
			r.Rates[region] = n / seconds
		}
	}
	for _, set := range slices.Sorted(maps.Keys(s.trips)) {
		to := slices.DeleteFunc(strings.Fields(set), func(name string) bool { return !slices.Contains(destinations, name) })
		if len(to) > 0 && s.trips[set] >= minCount {
			r.Trips = append(r.Trips, placement.RoundTrips{To: to, Count: s.trips[set]})
		}
	}
	return r
}
