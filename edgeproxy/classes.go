package edgeproxy

import (
	"errors"
	"maps"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/replicastats"
	"github.com/perigee-edge/perigee/placement/routestats"
)

const (
	// Beyond maxClasses, further hosts share their classes, of which there may be as many again.
	maxClasses = 256
	// A class that was unused for classIdleTime is removed if the room is needed.
	classIdleTime = 10 * time.Minute
)

// classKey identifies requests whose results can be compared. Each gateway has its own, which separates entry regions.
type classKey struct {
	route, host string
	credentials bool
	callFree    bool           // such requests have more candidates
	client      perigee.Region // empty unless the hard rules depend on it
}

type requestClass struct {
	replicastats.Class
	usedAt time.Time
	label  string // of the counts that its latest request used
}

// class returns the class for a key, or nil if there is no room. The caller holds s.mu.
func (s *revisionStats) class(key classKey, now time.Time) *requestClass {
	if c := s.classes[key]; c != nil {
		return c
	}
	if len(s.classes) >= maxClasses && now.Sub(s.sweptAt) > time.Minute {
		s.sweptAt = now
		maps.DeleteFunc(s.classes, func(_ classKey, c *requestClass) bool { return now.Sub(c.usedAt) > classIdleTime })
	}
	if len(s.classes) >= maxClasses {
		key.host = ""
	}
	if s.classes[key] == nil && len(s.classes) < 2*maxClasses {
		if s.classes == nil {
			s.classes = map[classKey]*requestClass{}
		}
		key.host = strings.Clone(key.host)
		s.classes[key] = &requestClass{}
	}
	return s.classes[key]
}

// successorClasses returns the classes with which the next revision begins, so that a deploy moves no route.
func (s *revisionStats) successorClasses() map[classKey]*requestClass {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := map[classKey]*requestClass{}
	for key, c := range s.classes {
		next[key] = &requestClass{Class: c.Successor(), usedAt: c.usedAt, label: c.label}
	}
	return next
}

// regionChoice is a request's part in the results of its class.
type regionChoice struct {
	replicastats.Choice
	class  *requestClass // nil if the result does not count
	sentAt time.Time
}

// hasClass reports whether the results of the request can depend on its region, and the gateway may choose that.
func (v *requestState) hasClass() bool {
	m := &v.fn.Live.Manifest
	dependsOnRegion := v.routeCost != nil || len(m.Outbound) > 0 || m.Next != ""
	return dependsOnRegion && v.regionSteering.Mode == placement.SteerNone && !v.isSignedURL()
}

func (v *requestState) classKey(client perigee.Region) classKey {
	counted := routestats.ClassOf(v.clientRequest, v.proxy.cfg.Region)
	key := classKey{host: counted.Host, credentials: counted.Credentials, callFree: v.isCallFree()}
	if v.routeCost != nil {
		key.route = v.routeCost.Route
	}
	if client != v.proxy.cfg.Region && v.dependsOnClientRegion() {
		key.client = client
	}
	return key
}

// chooseRegion moves the candidate that the request's class chooses to the front. It only reorders the candidates, so
// the hard rules hold. It reports whether the ranking has decided between the first two. If the request stays at the
// primary, the class only gets its result.
func (v *requestState) chooseRegion(candidates []placement.Candidate, stays bool, now time.Time) (ranked bool) {
	m := &v.measurement

	// A request that tests an ejected or suspect replica must not be diverted from it.
	if !v.hasClass() || m.plan.ProbesEjected() || m.plan.TestsSuspect() {
		return true
	}

	var list optionList
	options := list.fill(v, candidates, now)
	key := v.classKey(v.meta.clientRegion)

	// The candidate of a split follows the live revision, so that both are judged in the same region.
	stats := m.stats
	if m.live != nil {
		stats = m.live
	}
	stats.mu.Lock()
	defer stats.mu.Unlock()

	// An explanation must not change the statistics. Its challenger is the candidate to which a running trial diverts a
	// share of the requests.
	if e := m.explanation; e != nil {
		choice, challenger, share := e.previewClass(stats, key, options, stays)
		e.challenger, e.challengerShare = candidates[list.candidate[challenger]], share
		list.apply(v, choice, candidates)
		return false
	}

	class := stats.class(key, now)
	if class == nil {
		return true
	}
	class.usedAt = now
	if v.routeCost != nil {
		class.label = v.routeCost.Label
	}

	// Retries, requests to a split's candidate and WebSockets follow the class's choice. They get no class in m.region, so
	// recordRegion ignores their results.
	m.region = regionChoice{class: class, sentAt: now}
	follows := v.attempts > 0 || v.onCandidate() || v.upgrade != nil
	switch {
	case stays && follows:
		m.region = regionChoice{}
	case stays:
		class.Guard(options, now) // called only for its effects: it finds the nearest region, and ends any move or trial
	case follows:
		m.region = regionChoice{Choice: class.Follow(options, now)}
	case v.routeCost.Sequential():
		// A route with several round trips may be faster near its data, so other regions get trials.
		m.region.Choice = class.Choose(options, m.plan.Request(), now, rand.Float64())
	case v.routeCost.TrialRegion() != "":
		// The route may wait for its primary in ways that the counts of round trips miss.
		m.region.Choice = class.TryIfSlow(v.routeCost.TrialRegion(), options, m.plan.Request(), now, rand.Float64())
	default:
		// No other region promises a gain, so the ranking holds unless its region refuses the requests.
		m.region.Choice = class.Guard(options, now)
	}
	list.apply(v, m.region.Choice, candidates)

	// A class chooses only a region. Between two nodes of that region, the ranking still decides.
	firstTwoShareRegion := len(candidates) > 1 && candidates[0].Region == candidates[1].Region
	return m.region.Index == 0 && (!m.region.Decided || firstTwoShareRegion)
}

// optionList holds the candidates among which a class may choose: the first, and the replicas that prefer ranks with it.
// Cold ones count too, or a replica that has lost its traffic would drop out of the comparison when it unloads the code.
type optionList struct {
	options   [placement.MaxCandidates]replicastats.Option
	candidate [placement.MaxCandidates]int // the index of each option among the candidates
}

// fill returns the options of a class: the first candidate, and the equally preferred ones that need no download.
func (l *optionList) fill(v *requestState, candidates []placement.Candidate, now time.Time) []replicastats.Option {
	n := 0
	for i := range candidates {
		c := &candidates[i]
		if i > 0 {
			needsDownload := !c.Warm && !v.hasBundle(c.Node)
			if needsDownload || !placement.EquallyPreferred(v.fn, v.view, candidates[0].Node, c.Node) {
				continue
			}
		}

		stats := v.nodeStats(c.Node, now)
		demotedByFailures := i > 0 && c.Score.Penalty >= c.Score.Total
		works := !demotedByFailures && !stats.Failing && !stats.EjectedUntil.After(now)
		l.candidate[n] = i
		l.options[n] = replicastats.Option{
			Region: c.Region,
			Way:    c.Score.Way,
			Data:   c.Score.Target,
			Ready:  works && c.Score.Wait == 0,
			Full:   works && c.Score.Wait > 0,
			Cold:   !c.Warm,
		}
		n++
	}
	return l.options[:n]
}

func (v *requestState) hasBundle(id perigee.NodeID) bool {
	n := v.view.Observed.Nodes[id]
	return n != nil && n.Revisions[v.revisionOn(id)] > perigee.Absent
}

// apply moves the chosen candidate to the front, and gives the reason.
func (l *optionList) apply(v *requestState, choice replicastats.Choice, candidates []placement.Candidate) {
	i := l.candidate[choice.Index]
	chosen := candidates[i]
	switch {
	case choice.Probe:
		chosen.Reason = placement.ReasonProbe
	case choice.Moved && chosen.Reason == placement.ReasonLessLoaded:
		chosen.Reason = placement.ReasonNearData
	case i == 0 || v.attempts > 0:
	case !choice.Decided:
		chosen.Reason = placement.ReasonHealthier
	case choice.Moved:
		chosen.Reason = placement.ReasonNearData
	case !chosen.Warm:
		chosen.Reason = placement.ReasonColdSooner
	case chosen.Node == v.proxy.cfg.Self:
		chosen.Reason = placement.ReasonLocalWarm
	default:
		chosen.Reason = placement.ReasonNearestWarm
	}
	moveToFront(candidates, i, chosen.Reason)
}

// recordRegion adds an attempt to the results of its class. The time runs to the end of the response, because a function
// may send its header before it makes its calls. The caller holds the lock of the statistics.
func (v *requestState) recordRegion(first *placement.Candidate, res replicastats.Result, err error, now time.Time) {
	choice := v.measurement.region
	v.measurement.region = regionChoice{}
	if choice.class == nil {
		return
	}

	status, known := res.Status, res.Outcome != replicastats.Unknown
	abandoned := errors.Is(err, errClientGone)
	if abandoned {
		known = true
		if !v.response.headerWritten() {
			status = replicastats.Unanswered
		}
	}

	atypical := res.Canary || v.receipt.Start == StartCold || first.Score.Wait > 0
	if !known || res.Diverted || atypical { // the result says nothing about the region
		choice.class.Finish(choice.Choice, now)
		return
	}

	choice.class.Record(choice.Choice, replicastats.Response{
		Node:      first.Node,
		Region:    first.Region,
		Status:    status,
		Time:      now.Sub(choice.sentAt),
		Abandoned: abandoned,
	}, now)
}
