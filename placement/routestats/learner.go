package routestats

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/placement"
)

const (
	// MaxRoutes is the maximum number of routes per function.
	MaxRoutes = 64
	// MaxDestinations is the maximum number of destinations in the routes of one function.
	MaxDestinations = 16

	// MaxClasses is the maximum number of classes with their own entry in the profile of one function.
	MaxClasses = 256

	maxPaths          = 1024 // patterns that are remembered
	maxCountedClasses = 2048 // of all routes together
	minRequests       = 3    // requests that make a pattern a route, or let a class be judged by itself

	forgetAfter = 7 * 24 * time.Hour
)

// Learner derives the routes of one function from the samples of all its workers. The zero value is ready.
type Learner struct {
	// Urgent has the destinations whose callers get a route with their first request, because some node cannot serve them.
	// The route lists such a destination however rarely it calls it.
	Urgent []string

	paths     map[string]*pathStats
	byRoute   map[string]*routeStats
	routes    *Matcher // for the keys of byRoute
	startedAt time.Time
}

// Add takes a worker's samples. It holds them until the next call of Routes.
func (l *Learner) Add(samples []Sample, now time.Time) {
	for _, s := range samples {
		if s.Requests > 0 {
			one := &pathStats{seen: s.Requests, recent: float64(s.Requests), trips: countsOf(&s).total(), updatedAt: now}
			one.pending = []timedSample{{s, now}}
			l.stats(parsePattern(s.Route), now).merge(one, now)
		}
		if len(l.paths) > maxPaths {
			l.compact(now)
		}
	}
}

// Adopt continues from the result of another Learner, wherever this one has too few requests of its own.
func (l *Learner) Adopt(routes []placement.RouteProfile, now time.Time) {
	for _, r := range routes[:min(len(routes), MaxRoutes+MaxClasses)] {
		p := parsePattern(r.Name)
		if p.String() != r.Name { // the profile is anonymous
			continue
		}
		one := &pathStats{seen: minRequests, recent: minRequests, updatedAt: now}
		for _, t := range r.Trips {
			one.trips += t.Count
		}
		l.stats(p, now).merge(one, now)
		l.route(r.Name).adopt(&r, now)
	}
}

// Reconsider lets the next few requests of each route outweigh the earlier ones. Call it when the code has changed.
func (l *Learner) Reconsider() {
	for _, r := range l.byRoute {
		for _, c := range r.classes {
			c.complete.limit(minRequests)
			c.partial.limit(minRequests)
		}
	}
}

func (l *Learner) stats(p pattern, now time.Time) *pathStats {
	if l.paths == nil {
		l.paths, l.byRoute, l.startedAt = map[string]*pathStats{}, map[string]*routeStats{}, now
	}
	name := p.String()
	if l.paths[name] == nil {
		l.paths[name] = &pathStats{pattern: p, updatedAt: now}
	}
	return l.paths[name]
}

func (l *Learner) route(name string) *routeStats {
	if l.byRoute[name] == nil {
		l.byRoute[name] = &routeStats{classes: map[placement.RouteClass]*classStats{}}
	}
	return l.byRoute[name]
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

// Routes returns the current routes, sorted by name. The entries of a route's classes precede the one for its other
// requests.
func (l *Learner) Routes(now time.Time) []placement.RouteProfile {
	l.regroup(now)
	l.limitClasses(now)
	// While the window is still filling, the requests have arrived within a shorter time.
	seconds := max(1, rateWindow.Seconds()*(1-decay(now.Sub(l.startedAt), rateWindow)))
	var entries, rests []entry
	for _, name := range slices.Sorted(maps.Keys(l.byRoute)) {
		apart, rest := l.byRoute[name].entries(name, l.Urgent, seconds, now)
		entries, rests = append(entries, apart...), append(rests, rest)
	}
	if len(entries) > MaxClasses {
		slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(b.importance(), a.importance()) })
		for _, e := range entries[MaxClasses:] {
			i := slices.IndexFunc(rests, func(rest entry) bool { return rest.route == e.route })
			rests[i].add(entry{rates: e.rates})
		}
		entries = entries[:MaxClasses]
	}
	entries = append(entries, rests...)
	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(a.route, b.route) })
	routes, destinations := []placement.RouteProfile{}, mostUsedDestinations(entries)
	for _, e := range entries {
		routes = append(routes, e.profile(destinations))
	}
	return routes
}

// regroup derives the routes from the patterns, and passes the pending samples to them.
func (l *Learner) regroup(now time.Time) {
	maps.DeleteFunc(l.paths, func(_ string, s *pathStats) bool { return now.Sub(s.updatedAt) > forgetAfter })
	var paths []*pathStats
	for _, name := range slices.Sorted(maps.Keys(l.paths)) {
		paths = append(paths, l.paths[name])
	}
	names := routeNames(paths, l.Urgent, now)
	maps.DeleteFunc(l.byRoute, func(name string, _ *routeStats) bool { return !slices.Contains(names, name) })
	l.routes = &Matcher{}
	for _, name := range names {
		l.routes.insert(name)
	}
	samples := map[string][]timedSample{}
	for _, s := range paths {
		if found := l.routes.find(s.pattern); found != nil {
			samples[found.name] = append(samples[found.name], s.takeSamples(l.byRoute[found.name] == nil)...)
		} else {
			s.takeSamples(false)
		}
	}
	for name, list := range samples {
		if len(list) > 0 {
			l.route(name).add(list, now)
		}
	}
}

// limitClasses forgets the least important classes if there are too many.
func (l *Learner) limitClasses(now time.Time) {
	total := 0
	for _, r := range l.byRoute {
		total += len(r.classes)
	}
	if total <= maxCountedClasses {
		return
	}
	type ranked struct {
		route      string
		class      placement.RouteClass
		importance float64
	}
	var all []ranked
	for name, r := range l.byRoute {
		for key, c := range r.classes {
			all = append(all, ranked{name, key, importance(c.demandAt(now), c.counts().total())})
		}
	}
	slices.SortFunc(all, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.importance, a.importance), compareClasses(a.class, b.class), cmp.Compare(a.route, b.route))
	})
	for _, r := range all[maxCountedClasses*3/4:] {
		delete(l.byRoute[r.route].classes, r.class)
	}
}

// mostUsedDestinations returns at most MaxDestinations. A function that calls the hosts which its clients name has more.
func mostUsedDestinations(entries []entry) []string {
	use := map[string]float64{}
	for _, e := range entries {
		weight := e.importance()
		for set := range e.counts.steps {
			for to := range strings.FieldsSeq(set) {
				use[to] += e.counts.mean(set) * weight
			}
		}
	}
	delete(use, WriteLock)
	names := slices.SortedFunc(maps.Keys(use), func(a, b string) int { return cmp.Or(cmp.Compare(use[b], use[a]), cmp.Compare(a, b)) })
	return names[:min(len(names), MaxDestinations)]
}
