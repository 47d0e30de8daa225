package traffic

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/placement/routestats"
)

const (
	// minSlots is the number of slots in which a symptom must occur. A failover, a deploy or a scanner's burst spans fewer.
	minSlots = 3
	// maxQuietSlots is the number of slots without a symptom after which it has ended.
	maxQuietSlots = int(2 * time.Minute / slotTime)
	// minHangingSections is the number of first path segments that cannot plausibly all be long polls.
	minHangingSections = 3
)

// rule says which share of the requests must have a symptom.
type rule struct {
	symptoms   []Symptom // the first one names the finding
	minSlots   int
	hint, warn float64 // a rule without warn gives only hints
}

var rules = []rule{
	{symptoms: []Symptom{Failed}, minSlots: minSlots, hint: 0.1, warn: 0.5}, // for a whole function, see failsOverall
	{symptoms: []Symptom{BrokenOff, TimedOut}, minSlots: 1, hint: MaxShare, warn: 0.25},
	{symptoms: []Symptom{GaveUp, Unanswered}, minSlots: minSlots, hint: 0.15, warn: 0.75},
	{symptoms: []Symptom{Slow}, minSlots: minSlots, hint: 0.5},
	{symptoms: []Symptom{Limited}, minSlots: minSlots, hint: 0.25},
	{symptoms: []Symptom{Rejected}, minSlots: minSlots, hint: 0.5},
	{symptoms: []Symptom{Redirected}, minSlots: minSlots, hint: 0.75},
}

// Finding is a symptom that many recent requests of a route, or of a whole function, have had.
type Finding struct {
	Symptom Symptom
	Route   *RouteCounts
	Counts       // Errors counts the requests with the symptom
	Warning bool // otherwise it is a hint
	Others  int  // further routes with the same finding
	Excused bool // it is a hint although its failures are frequent, because one client causes them
}

// Findings judges the merged counts of a function. It returns at most one finding for each symptom. Symptoms before the
// function's last change count as ended until another one occurs.
func Findings(routes []RouteCounts, lastChange time.Time) (findings []Finding) {
	unexcused := withoutExcused(routes)
	for _, rule := range rules {
		var found []Finding
		for i := range routes {
			if f, ok := rule.judge(&routes[i], &unexcused[i], routes); ok && !f.lastSeen().Before(lastChange) {
				found = append(found, f)
			}
		}
		if len(found) > 0 {
			findings = append(findings, mostTelling(found))
		}
	}
	return findings
}

// judge applies the rule to a route. unexcused is the same route without the failures that one client causes.
func (r rule) judge(c, unexcused *RouteCounts, routes []RouteCounts) (f Finding, found bool) {
	f = Finding{Symptom: r.symptoms[0], Route: c}
	if f.Symptom == Failed && c.IsFunction() {
		f.Counts, f.Warning = c.failures(), unexcused.failsOverall()
		f.Excused = !f.Warning
		return f, f.Warning || c.failsOverall()
	}

	f.Counts = c.ongoing(r.minSlots, r.symptoms...)
	if f.Symptom == Failed {
		f.Warning = r.warns(unexcused, routes)
		f.Excused = !f.Warning && 2*unexcused.failures().Errors < c.failures().Errors
	} else {
		f.Warning = r.warns(c, routes)
	}
	return f, f.Share() > r.hint
}

func (f *Finding) lastSeen() time.Time {
	if f.Symptom == Failed {
		return f.Route.LastFailure
	}
	return f.Route.LastSymptom
}

// IsOutage reports whether the whole function is failing.
func (f *Finding) IsOutage() bool { return f.Symptom == Failed && f.Route.IsFunction() && f.Warning }

// failsOverall reports whether too many requests of the FailureWindow got a 5xx response, and those have not ended. It needs no
// minSlots, because a short burst is a small share of the FailureWindow.
func (c *RouteCounts) failsOverall() bool {
	var newestFirst [numSlots]Counts
	for i := range c.Slots {
		newestFirst[i] = Counts{c.requestsIn(i), uint64(c.Slots[i][Failed])}
	}

	share := c.failures().Share()
	return share > MaxShare && c.ongoing(1, Failed).Share() > recoveredShare && !recovered(newestFirst[:], share)
}

// CandidateFails judges the candidate of a traffic split by its recent requests. The function's merged routes tell whether
// the failures have ended, or are one client's fault.
func CandidateFails(candidate Counts, routes []RouteCounts, lastChange time.Time) bool {
	if candidate.Errors < MinErrors || candidate.Share() <= MaxShare {
		return false
	}
	return slices.ContainsFunc(withoutExcused(routes), func(c RouteCounts) bool {
		isRecent := slices.ContainsFunc(c.Slots[:maxQuietSlots], func(slot [numSymptoms]uint32) bool { return slot[Failed] > 0 })
		hasEnded := !isRecent || c.LastFailure.Before(lastChange)
		return c.IsFunction() && c.failures().Errors >= MinErrors && !hasEnded
	})
}

// Covers reports whether the counts include a request. Those with a withheld name may include any.
func (c *RouteCounts) Covers(method, path string) bool {
	name := string(routestats.AppendRoute(nil, method, path))
	return c.Name == "" || c.Name == name || c.Name == groupOf(name)
}

// IsFunction reports whether the counts cover all requests of a function.
func (c *RouteCounts) IsFunction() bool { return c.Name == "" && !c.Withheld }

// ongoing returns the counts of the shortest recent period in which some symptoms occurred MinErrors times, and in the
// given number of slots. So a busy route is judged by its last minute, and a rare one by the whole FailureWindow. The result is
// zero if there is no such period, or the symptoms have ended.
func (c *RouteCounts) ongoing(slots int, symptoms ...Symptom) (sum Counts) {
	var newestFirst [numSlots]Counts
	for i := range c.Slots {
		slot := &newestFirst[i]
		slot.Requests = c.requestsIn(i)
		for _, symptom := range symptoms {
			slot.Errors += uint64(c.Slots[i][symptom])
		}
		sum.Add(*slot)
		if slot.Errors > 0 {
			slots--
		}

		isEnough := sum.Errors >= MinErrors && slots <= 0
		if isEnough && !recovered(newestFirst[:i+1], sum.Share()) {
			return sum
		}
		if isEnough || (sum.Errors == 0 && i+1 >= maxQuietSlots) {
			break
		}
	}
	return Counts{}
}

// warns reports whether a symptom is frequent enough for a warning, and has no harmless explanation.
func (r rule) warns(c *RouteCounts, routes []RouteCounts) bool {
	certain := r.symptoms[:1]
	switch {
	case r.warn == 0, certain[0] == Failed && c.mayBeScanned():
		return false
	case certain[0] == GaveUp && c.IsFunction() && hangingSections(routes) >= minHangingSections:
		certain = r.symptoms
	}
	return c.ongoing(minSlots, certain...).Share() > r.warn
}

// mayBeScanned reports whether the requests may be for pages that do not exist, to which some apps respond with 500.
func (c *RouteCounts) mayBeScanned() bool {
	method, path, _ := strings.Cut(c.Name, " ")
	matchesAnyPath := strings.Contains(path, "*") && strings.Trim(path, "/*") == ""
	looksGuessed := !c.Exact || method == "OTHER" || strings.Contains(path, ".")
	return matchesAnyPath || (looksGuessed && !c.Worked)
}

// Withhold removes the name of a route, for a node outside its function's residency.
func (c *RouteCounts) Withhold() {
	if c.mayBeScanned() { // preserve that verdict, which depends on the name
		c.Exact, c.Worked = false, false
	}
	c.Name, c.Withheld = "", !c.IsFunction()
}

// hangingSections counts the first path segments below which clients have left without a response.
func hangingSections(routes []RouteCounts) int {
	hasWaited := func(slot [numSymptoms]uint32) bool { return slot[GaveUp]+slot[Unanswered] > 0 }

	sections := map[string]bool{}
	for i := range routes {
		if c := &routes[i]; c.Exact && slices.ContainsFunc(c.Slots[:], hasWaited) {
			_, path, _ := strings.Cut(c.Name, "/")
			first, _, _ := strings.Cut(path, "/")
			sections[first] = true
		}
	}
	return len(sections)
}

// mostTelling returns an outage, or the narrowest of the most severe findings that covers nearly as many requests as any of them.
func mostTelling(found []Finding) Finding {
	if i := slices.IndexFunc(found, func(f Finding) bool { return f.IsOutage() }); i >= 0 {
		return found[i]
	}
	if slices.ContainsFunc(found, func(f Finding) bool { return f.Warning }) {
		found = slices.DeleteFunc(found, func(f Finding) bool { return !f.Warning })
	}
	most := slices.MaxFunc(found, func(a, b Finding) int { return cmp.Compare(a.Errors, b.Errors) }).Errors
	slices.SortFunc(found, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.Route.breadth(), b.Route.breadth()), cmp.Compare(b.Errors, a.Errors), cmp.Compare(a.Route.Name, b.Route.Name))
	})

	best := found[slices.IndexFunc(found, func(f Finding) bool { return f.Errors >= most*4/5 })]
	for _, f := range found {
		if best.Route.Exact && f.Route.Exact && f.Route.Name != best.Route.Name {
			best.Others++
		}
	}
	return best
}

// breadth orders routes before groups, and those before the whole function.
func (c *RouteCounts) breadth() int {
	switch {
	case c.IsFunction():
		return 2
	case !c.Exact, strings.HasSuffix(c.Name, "*"):
		return 1
	}
	return 0
}
