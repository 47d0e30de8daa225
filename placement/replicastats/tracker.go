// Package replicastats is a gateway's memory of how the replicas of one revision perform. It estimates their request
// durations (duration.go), compares a replica that fails with its peers (comparison.go), and ejects it until it has
// recovered (ejection.go). For each class of similar requests, it chooses the region by measured results (class.go).
//
// The results are only inputs to placement.Route or choices among its candidates, so they never override a hard rule.
// They come from the responses that the gateway relays anyway, so workers of any release take part. No request is ever
// sent twice: a probe is an ordinary client request that is routed to a replica whose estimate needs refreshing.
//
// The package does no I/O. The caller provides the time, random numbers and locking.
package replicastats

import (
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement"
)

// Tracker holds the statistics of one revision. The zero value is ready. For each request, call Plan once, Fill for each
// node that is ranked, Routed with the ranking, and Record with the result.
type Tracker struct {
	replicas map[perigee.NodeID]*replica
	requests uint64 // calls of Plan

	typical      typicalDuration
	bestStatus   Status // among recent responses; only its durations are compared
	bestStatusAt time.Time

	comparison *comparison // nil unless a replica is under suspicion
	excuse     excuse

	ejected        []*replica
	failureRun     int       // consecutive failures on all replicas
	lastSuccess    time.Time // on a replica that is not ejected
	failingClients uint64    // one bit per hash value: the client's last request failed on a replica that is not ejected
	failingURLs    uint64    // the same for URLs
}

// replica holds the statistics of one node.
type replica struct {
	id          perigee.NodeID
	lastResult  time.Time
	durations   durationWindow
	nextSample  schedule // when to refresh durations if the node gets no traffic
	failures    recentFailures
	working     workingURLs
	ejection    *ejection // nil unless the node is ejected
	recoveredAt time.Time
}

// Request identifies a request well enough to recognize similar ones.
type Request struct {
	Client, URL, Route uint64 // hash values
	Safe               bool   // the method is read-only, so a failed probe costs the client little
}

// Plan is the part that one request plays in the measurements. The zero value plays none: the request avoids ejected
// replicas, and is never a probe.
type Plan struct {
	request  Request
	measured bool // the plan came from Tracker.Plan or Tracker.Preview
	preview  bool

	probe      *replica    // the ejected replica that the request should test
	suitable   bool        // the request makes a good probe
	comparison *comparison // the comparison that chose the request's side
	toSuspect  bool
	ticket     *ticket // nil if the comparison does not count the request

	refreshes *replica // the replica that got the request only to refresh its duration
}

// ProbesEjected reports whether the request was meant to test an ejected replica.
func (p *Plan) ProbesEjected() bool { return p.probe != nil }

// TestsSuspect reports whether a comparison has assigned the request to the replica under suspicion.
func (p *Plan) TestsSuspect() bool { return p.toSuspect }

// Request returns the request for which the plan was made.
func (p *Plan) Request() Request { return p.request }

// Cancel takes the place of Tracker.Record for a request that was sent nowhere.
func (p *Plan) Cancel() {
	if p.ticket != nil {
		p.ticket.done = true
	}
}

// Outcome says what a request revealed about the replica that got it.
type Outcome uint8

// The outcomes.
const (
	Unknown   Outcome = iota // the replica refused the request, or the client or the network failed
	Succeeded                // the function responded with a status below 500
	Failed                   // the function crashed, timed out or responded with a status of 500 or more
)

// Result describes the first attempt of a request.
type Result struct {
	Node     perigee.NodeID
	Outcome  Outcome
	Status   Status
	Cause    string        // why it failed, for operators
	Duration time.Duration // time on the node until the response header; 0 if it says nothing about the node
	Diverted bool          // the node was not the first candidate
	Canary   bool          // the revision is in its canary run on the node, which must see the failures itself
}

// Change is what a result did to the state of its replica.
type Change uint8

// The changes.
const (
	Unchanged Change = iota
	Ejected
	Recovered
	AllFailing // the other replicas fail too, so all ejections have ended
)

// Plan decides whether a request takes part in a measurement. chance is a random number in [0, 1).
func (t *Tracker) Plan(r Request, now time.Time, chance float64) Plan {
	t.requests++
	p := Plan{request: r, measured: true}
	p.probe, p.suitable = t.claimProbe(r, now)
	if p.probe == nil {
		t.joinComparison(&p, now, chance)
	}
	return p
}

// Fill adds the statistics of a node to f.
func (t *Tracker) Fill(f *placement.Fact, id perigee.NodeID, p *Plan, now time.Time) {
	r := t.replicas[id]
	f.Duration, _ = t.durationFor(r, p, now)
	switch c := p.comparison; {
	case r == nil:
	case r == p.probe, c != nil && p.toSuspect && r == c.suspect:
		f.Probe = true
	case r.isEjected(now) && (!p.measured || r.ejection.covers(p.request)):
		markEjected(f, now)
	case c != nil && !p.toSuspect:
		f.Failing = c.avoids(r)
	}
}

// Avoid adds only the failures of a node to f, for a request to another revision of the same function.
func (t *Tracker) Avoid(f *placement.Fact, id perigee.NodeID, request Request, now time.Time) {
	r, c := t.replicas[id], t.comparison
	suspected := c != nil && r == c.suspect
	switch {
	case r == nil:
	case r.isEjected(now) && r.ejection.covers(request):
		markEjected(f, now)
	case suspected && c.includes(request) && !c.isAbandoned(now):
		f.Failing = true
	}
}

func markEjected(f *placement.Fact, now time.Time) {
	f.Failing = true
	if !f.EjectedUntil.After(now) {
		f.EjectedUntil = now.Add(time.Second)
	}
}

// Routed takes note of a request's candidates. It reports whether the first one was chosen only as a probe.
func (t *Tracker) Routed(p *Plan, candidates []placement.Candidate, now time.Time) (probe bool) {
	if len(candidates) < 2 {
		return false
	}
	first := &candidates[0]
	r := t.replicas[first.Node]
	if r != nil && r == p.probe {
		return true
	}
	_, discount := t.durationFor(r, p, now)
	if discount == 0 || first.Score.Total+discount <= candidates[1].Score.Total {
		return false
	}
	p.refreshes = t.replica(first.Node, now)
	p.refreshes.nextSample.backOff(now, t.requests, minSampleWait)
	return true
}

// Record learns from the first attempt of a request. It must be called once for each Plan.
func (t *Tracker) Record(p *Plan, res Result, now time.Time) Change {
	if !p.measured {
		return Unchanged
	}
	r := t.replica(res.Node, now)
	r.lastResult = now
	t.recordDuration(r, p, res, now)
	if r.ejection != nil && !r.isEjected(now) {
		t.readmit(r)
	}
	if t.settleTicket(p, r, res, now) {
		return Ejected
	}
	if res.Outcome == Unknown {
		return Unchanged
	}
	r.working.record(p.request.URL, res.Outcome == Failed)
	if t.recordOverall(r, p.request, res.Outcome == Failed, now) {
		return AllFailing
	}
	if r.ejection != nil {
		return t.recordProbe(r, p, res, now)
	}
	t.watchForFailures(r, p.request, res, now)
	return Unchanged
}

// RecordDuration is like Record for a revision whose failures must not change its routing.
func (t *Tracker) RecordDuration(p *Plan, res Result, now time.Time) {
	if p.measured {
		r := t.replica(res.Node, now)
		r.lastResult = now
		t.recordDuration(r, p, res, now)
	}
}

// forgetAfter is how long the statistics of an unused replica or revision are kept.
const forgetAfter = 10 * time.Minute

// replica returns the entry of a node. Creating an entry also removes the unused ones.
func (t *Tracker) replica(id perigee.NodeID, now time.Time) *replica {
	if r := t.replicas[id]; r != nil {
		return r
	}
	if t.replicas == nil {
		t.replicas = map[perigee.NodeID]*replica{}
	}
	for id, r := range t.replicas {
		if now.Sub(r.lastResult) > forgetAfter {
			t.readmit(r)
			delete(t.replicas, id)
		}
	}
	r := &replica{id: id, lastResult: now}
	t.replicas[id] = r
	return r
}

const (
	// maxProbeWait leaves time to confirm a recovery within 30 s, even for requests that probe late; see claimProbe.
	maxProbeWait = 12 * time.Second
	// requestsPerProbe keeps the probes from making up most of a quiet function's requests.
	requestsPerProbe = 8
)

// schedule spaces probes by time and by the number of requests. The zero value is due.
type schedule struct {
	at      time.Time
	request uint64
	wait    time.Duration
}

func (s *schedule) isDue(now time.Time, requests uint64) bool {
	return requests >= s.request && !now.Before(s.at)
}

// restart schedules the next probe after the given wait.
func (s *schedule) restart(now time.Time, requests uint64, wait time.Duration) {
	*s = schedule{at: now.Add(wait), request: requests + requestsPerProbe, wait: wait}
}

// backOff schedules the next probe after twice the previous wait.
func (s *schedule) backOff(now time.Time, requests uint64, least time.Duration) {
	s.restart(now, requests, backoff.Next(s.wait, least, maxProbeWait))
}

// hurry makes the next probe due.
func (s *schedule) hurry(now time.Time) { s.at, s.request = now, 0 }
