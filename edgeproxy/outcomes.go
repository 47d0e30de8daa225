package edgeproxy

import (
	"errors"
	"hash/maphash"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/truncate"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/replicastats"
)

// maxTimedBodyBytes is the largest request body whose duration is recorded. With a larger one, it depends on the client.
const maxTimedBodyBytes = 64 << 10

// revisionStats is what this gateway has learned about the replicas of one revision. A new revision starts without
// results, so that its canary run gets traffic even on a node where the previous revision failed.
type revisionStats struct {
	revision perigee.RevisionID
	seed     maphash.Seed

	mu      sync.Mutex // guards the fields below
	tracker replicastats.Tracker
	routes  map[routeKey]*replicastats.Tracker // durations by route; see routeTracker
	classes map[classKey]*requestClass
	sweptAt time.Time // when idle classes were last removed
}

// statsIn returns the statistics in slot, after replacing those of another revision.
func statsIn(slot *atomic.Pointer[revisionStats], rev perigee.RevisionID) *revisionStats {
	for {
		old := slot.Load()
		if old != nil && old.revision == rev {
			return old
		}
		next := &revisionStats{revision: rev, seed: maphash.MakeSeed()}
		if old != nil {
			next.classes = old.successorClasses()
		}
		slot.CompareAndSwap(old, next)
	}
}

// measurement is a request's part in the statistics of its revision.
//
// The candidate of a traffic split is never ejected, because that would hide the failures by which the split is judged.
// It avoids the replicas on which the live revision fails instead, so that a broken node does not count against it.
type measurement struct {
	stats *revisionStats // nil until the request is routed
	plan  replicastats.Plan

	route     *replicastats.Tracker // if not nil, it has the durations, and stats.tracker only the failures
	routePlan replicastats.Plan
	region    regionChoice

	live        *revisionStats       // for a split's candidate: the statistics of the live revision, if any
	liveRequest replicastats.Request // the request as live identifies it

	explanation *explanation // nil for a real request; otherwise the statistics must not change
}

// useStats lets the statistics guide the request's routing, without adding to them.
func (v *requestState) useStats() {
	if !v.onCandidate() {
		v.measurement = measurement{stats: statsIn(&v.functionRouting.liveStats, v.fn.Live.ID)}
	} else {
		v.measurement = measurement{stats: statsIn(&v.functionRouting.splitStats, v.fn.Live.ID)}
		if live := v.functionRouting.liveStats.Load(); live != nil && live.revision == v.split.Live {
			v.measurement.live, v.measurement.liveRequest = live, v.identify(live.seed)
		}
	}
	if v.routeCost != nil {
		v.measurement.route = v.measurement.stats.routeTracker(v.routeCost)
	}
}

// beginMeasurement must precede the request's first attempt, and endMeasurement must follow it.
func (v *requestState) beginMeasurement() {
	v.useStats()
	if !v.isMeasured() {
		return
	}
	s := v.measurement.stats
	request, now, chance := v.identify(s.seed), time.Now(), rand.Float64()
	s.mu.Lock()
	v.measurement.plan = s.tracker.Plan(request, now, chance)
	if m := &v.measurement; m.route != nil {
		m.routePlan = m.route.Plan(request, now, chance)
	}
	s.mu.Unlock()
}

// isMeasured is false for steered requests, because a client could aim its bad requests at one replica.
func (v *requestState) isMeasured() bool {
	return v.regionSteering.Mode == placement.SteerNone && !v.isSignedURL()
}

func (v *requestState) identify(seed maphash.Seed) replicastats.Request {
	r := v.clientRequest
	route, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/") // stands in for a route that was not learned
	if v.routeCost != nil && v.routeCost.Route != "" {
		route = v.routeCost.Route
	}
	return replicastats.Request{
		Route:  maphash.String(seed, route),
		Client: maphash.String(seed, v.meta.clientIP),
		URL:    maphash.Comparable(seed, [...]string{r.Method, r.URL.Path, r.URL.RawQuery}),
		Safe:   v.upgrade == nil && (r.Method == http.MethodGet || r.Method == http.MethodHead),
	}
}

// fill adds what is known about a node to f.
func (m *measurement) fill(f *placement.Fact, id perigee.NodeID, now time.Time) {
	if s := m.stats; s != nil {
		s.mu.Lock()
		s.tracker.Fill(f, id, &m.plan, now)
		if m.route != nil {
			m.route.Fill(f, id, &m.routePlan, now)
		}
		s.mu.Unlock()
	}
	if s := m.live; s != nil {
		s.mu.Lock()
		s.tracker.Avoid(f, id, m.liveRequest, now)
		s.mu.Unlock()
	}
}

// routed marks the first candidate if it was chosen as a probe.
func (m *measurement) routed(candidates []placement.Candidate, now time.Time) {
	if len(candidates) < 2 {
		return
	}
	m.stats.mu.Lock()
	defer m.stats.mu.Unlock()
	tracker, plan := &m.stats.tracker, &m.plan
	if m.route != nil && !m.plan.ProbesEjected() {
		tracker, plan = m.route, &m.routePlan
	}
	if tracker.Routed(plan, candidates, now) {
		candidates[0].Reason = placement.ReasonProbe
	}
}

// cancel ends the measurement of a request that found no candidate.
func (m *measurement) cancel() {
	m.stats.mu.Lock()
	defer m.stats.mu.Unlock()
	m.plan.Cancel()
}

// endMeasurement records an attempt that node handled, where first was the best candidate. Only the first attempt of a
// request counts.
func (v *requestState) endMeasurement(first *placement.Candidate, node perigee.NodeID, err error) {
	m, now := &v.measurement, time.Now()
	res := replicastats.Result{Node: node, Status: replicastats.StatusOf(v.response.status), Diverted: node != first.Node}
	res.Outcome, res.Cause = v.outcomeOf(err)
	if !res.Diverted {
		res.Duration = v.durationOn(first, now)
	}
	if res.Outcome == replicastats.Failed {
		res.Status = replicastats.Unanswered
		p := v.view.Observed.Nodes[node]
		res.Canary = p != nil && p.Canaries[v.revisionOn(node)] == perigee.Trying
	}
	v.probedEjected = v.probedEjected || (m.plan.ProbesEjected() && first.Reason == placement.ReasonProbe)
	change := replicastats.Unchanged
	m.stats.mu.Lock()
	v.recordRegion(first, res, err, now)
	if m.route != nil {
		m.route.RecordDuration(&m.routePlan, withoutDataTime(res, first), now)
		res.Duration = 0
	}
	if v.onCandidate() {
		m.stats.tracker.RecordDuration(&m.plan, res, now)
	} else {
		change = m.stats.tracker.Record(&m.plan, res, now)
	}
	m.stats.mu.Unlock()
	m.plan, m.routePlan = replicastats.Plan{}, replicastats.Plan{}
	if change != replicastats.Unchanged {
		v.proxy.reportChange(v.fn.Name, m.stats, change, node, now)
	}
}

// outcomeOf says whether an attempt that ended with the root cause err counts for or against its replica. The cause
// contains no text from the function, since nodes outside its residency may show it.
func (v *requestState) outcomeOf(err error) (_ replicastats.Outcome, cause string) {
	if err == nil {
		err = v.response.headerErr
	}
	failed := v.classify(err).IsFailure()
	guest, isFault := errors.AsType[*GuestError](err)

	switch {
	case err == nil && failed:
		return replicastats.Failed, "status " + strconv.Itoa(v.response.status)
	case err == nil:
		return replicastats.Succeeded, ""
	case failed && isFault && guest.Kind != FaultBudget:
		return replicastats.Failed, "fault " + truncate.Bytes(string(guest.Kind), 40)
	case failed && exceededLimit(err, nil) == LimitTimeout && !v.response.headerWritten():
		return replicastats.Failed, "fault " + string(FaultDeadline)
	}
	return replicastats.Unknown, "" // the cause lies with the client, the network or a limit
}

// durationOn returns the time that the attempt spent on the node until the response header, or until it was given up.
// It returns 0 if that time includes a cold start, a queue or an upload.
func (v *requestState) durationOn(c *placement.Candidate, now time.Time) time.Duration {
	size := v.clientRequest.ContentLength
	switch {
	case v.runLocation == ranNowhere, v.receipt.Start == StartCold, c.Score.Wait > 0,
		v.body != nil && (size < 0 || size > maxTimedBodyBytes):
		return 0
	case v.runLocation == ranOnPeer && v.timing.workerTime > 0:
		return v.timing.workerTime
	case v.timing.attemptStart.IsZero():
		return 0
	case !v.response.headerAt.IsZero():
		now = v.response.headerAt
	}
	return now.Sub(v.timing.attemptStart) - c.Score.Way
}
