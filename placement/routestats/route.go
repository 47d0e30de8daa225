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
	rateWindow   = time.Minute   // time constant of the current request rates
	demandWindow = 6 * time.Hour // time constant of the rates that remain while a route is quiet

	// maxClassLag is how long a class is remembered while only other classes of its route have requests.
	maxClassLag = 24 * time.Hour

	// partialFade is the weight that a class's partial requests keep with each complete one.
	partialFade = 0.99

	minCount = 0.05 // mean round trips to a destination that are reported
	// rareCount is reported for fewer round trips to one of Learner.Urgent. It is below minCount, so that it ends with the urgency.
	rareCount = 0.01
)

// WriteLock is not a destination. As a key of Request.Steps, with the value 1, it marks a request with a write transaction.
const WriteLock = "write-lock"

// routeStats counts the requests of one route, for each class.
type routeStats struct {
	classes map[placement.RouteClass]*classStats
	divided bool // the classes differ, so each has its own entry in the profile
}

type classStats struct {
	complete, partial estimate // see Request.Partial
	recent, demand    float64  // requests within rateWindow and demandWindow, decayed until updatedAt
	updatedAt         time.Time
	inherited         bool // stands for all classes of its region until one of them has a request; see adopt
	hosts             calledHosts
}

func (r *routeStats) class(key placement.RouteClass) *classStats {
	if r.classes[key] == nil {
		c, region := &classStats{}, placement.RouteClass{From: key.From}
		if old := r.classes[region]; old != nil && old.inherited {
			c, old.inherited = old, false
			delete(r.classes, region)
		}
		r.classes[key] = c
	}
	return r.classes[key]
}

// add counts the samples of one round. Those of a class are summed first, because two paths that differ from each other
// are not a change over time.
func (r *routeStats) add(samples []timedSample, now time.Time) {
	sums := map[*estimate]counts{}
	for _, s := range samples {
		c, n := r.class(s.class()), float64(s.Requests)
		c.recent = c.recent*decay(now.Sub(c.updatedAt), rateWindow) + n*decay(now.Sub(s.at), rateWindow)
		c.demand = c.demandAt(now) + n*decay(now.Sub(s.at), demandWindow)
		c.updatedAt = now
		for set := range s.Steps {
			c.hosts.note(strings.Fields(set), now)
		}

		e := &c.partial
		if !s.Partial {
			e = &c.complete
			c.partial.limit(c.partial.counts().requests * math.Pow(partialFade, n))
		}
		sum := sums[e]
		sum.add(countsOf(&s.Sample))
		sums[e] = sum
	}
	for e, sum := range sums {
		e.add(sum)
	}
	maps.DeleteFunc(r.classes, func(_ placement.RouteClass, c *classStats) bool { return now.Sub(c.updatedAt) > maxClassLag })
}

// adopt adds an entry of an earlier profile to the classes that have too few requests of their own.
func (r *routeStats) adopt(p *placement.RouteProfile, now time.Time) {
	n := max(minRequests, min(p.Requests, maxBlock))
	known := counts{requests: n, steps: map[string]float64{}, squares: n * p.Variance}
	for _, t := range p.Trips {
		known.steps[strings.Join(t.To, " ")] += n * t.Count
		known.squares += n * t.Count * t.Count
	}
	if p.WriteLocks > 0 {
		known.steps[WriteLock] = n * p.WriteLocks
		known.squares += n * p.WriteLocks * p.WriteLocks
	}
	for from, rate := range p.Rates {
		key, isWhole := p.Class, p.Class == placement.RouteClass{}
		key.From = from
		for other := range r.classes {
			if isWhole && other.From == from && compareClasses(other, key) > 0 {
				key = other
			}
		}
		if r.classes[key] == nil {
			r.classes[key] = &classStats{demand: max(1, rate*rateWindow.Seconds()), updatedAt: now, inherited: isWhole}
		}

		c := r.classes[key]
		if c.counts().requests < minRequests {
			c.complete.earlier.add(known)
		}
		for _, t := range p.Trips {
			c.hosts.note(t.To, now)
		}
	}
}

func (c *classStats) demandAt(now time.Time) float64 {
	return c.demand * decay(now.Sub(c.updatedAt), demandWindow)
}

// counts includes the partial requests only if they raise the mean, since they are a lower bound.
func (c *classStats) counts() counts {
	sum := c.complete.counts()
	if partial := c.partial.counts(); partial.total() > sum.total() {
		sum.add(partial)
	}
	return sum
}

// entry is the sum of the classes that share a placement.RouteProfile.
type entry struct {
	route  string
	class  placement.RouteClass
	counts counts
	rates  map[perigee.Region]float64
	urgent []string // those of Learner.Urgent that its requests may call; may have duplicates
}

func (e *entry) add(o entry) {
	e.counts.add(o.counts)
	e.urgent = append(e.urgent, o.urgent...)
	if e.rates == nil {
		e.rates = map[perigee.Region]float64{}
	}
	for from, rate := range o.rates {
		e.rates[from] += rate
	}
}

func (e *entry) importance() float64 {
	sum := 0.0
	for _, rate := range e.rates {
		sum += rate
	}
	return importance(sum, e.counts.total())
}

// entries returns an entry for each class if they differ, and one for all other requests. The recent requests have
// arrived within the given number of seconds.
func (r *routeStats) entries(name string, urgent []string, seconds float64, now time.Time) (apart []entry, rest entry) {
	whole, groups := entry{route: name}, map[placement.RouteClass]*entry{}
	for _, key := range slices.SortedFunc(maps.Keys(r.classes), compareClasses) {
		c := r.classes[key]
		rate := max(c.recent*decay(now.Sub(c.updatedAt), rateWindow)/seconds, c.demandAt(now)/demandWindow.Seconds())
		one := entry{counts: c.counts(), rates: map[perigee.Region]float64{key.From: rate}, urgent: c.hosts.among(urgent, c.updatedAt)}
		if one.counts.requests < minRequests {
			key.Host = "" // rare hosts are judged together
		}
		if groups[key] == nil {
			groups[key] = &entry{route: name, class: key}
		}
		groups[key].add(one)
		whole.add(one)
	}
	rest.route = name
	for _, key := range slices.SortedFunc(maps.Keys(groups), compareClasses) {
		if g := groups[key]; g.counts.requests >= minRequests && key != (placement.RouteClass{}) {
			apart = append(apart, *g)
		} else {
			rest.add(*g)
		}
	}
	difference := largestDifference(apart)
	r.divided = difference > 1 || (r.divided && difference > 0.25)
	if !r.divided {
		return nil, whole
	}
	rest.counts, rest.urgent = commonTrips(apart), whole.urgent
	return apart, rest
}

// largestDifference compares each entry with the one that has the most requests.
func largestDifference(entries []entry) (most float64) {
	if len(entries) == 0 {
		return 0
	}
	largest := slices.MaxFunc(entries, func(a, b entry) int { return cmp.Compare(a.counts.requests, b.counts.requests) })
	for _, e := range entries {
		most = max(most, e.counts.difference(largest.counts))
	}
	return most
}

// commonTrips returns the round trips that all entries make. Only those are expected of an unknown class, so that a new
// tenant is not sent to the database of another.
func commonTrips(entries []entry) counts {
	common := counts{requests: 1, steps: map[string]float64{}}
	for to := range entries[0].counts.steps {
		least := math.Inf(1)
		for _, e := range entries {
			least = min(least, e.counts.mean(to))
		}
		common.steps[to] = least
	}
	return common
}

func (e *entry) profile(destinations []string) placement.RouteProfile {
	r := placement.RouteProfile{
		Name:     e.route,
		Class:    e.class,
		Rates:    e.rates,
		Requests: e.counts.requests,
		Variance: e.counts.variance(),
	}
	r.WriteLocks = e.counts.mean(WriteLock)
	for _, set := range slices.Sorted(maps.Keys(e.counts.steps)) {
		to := slices.DeleteFunc(strings.Fields(set), func(name string) bool { return !slices.Contains(destinations, name) })
		if len(to) > 0 && e.counts.mean(set) >= minCount {
			r.Trips = append(r.Trips, placement.RoundTrips{To: to, Count: e.counts.mean(set)})
		}
	}

	// A call that is too rare to slow the route down still fails on a node that cannot make it.
	for _, to := range slices.Sorted(slices.Values(e.urgent)) {
		if !slices.ContainsFunc(r.Trips, func(t placement.RoundTrips) bool { return slices.Contains(t.To, to) }) {
			r.Trips = append(r.Trips, placement.RoundTrips{To: []string{to}, Count: rareCount})
		}
	}
	return r
}
