package replicastats

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	minProbeWait = 4 * time.Second
	// ejectionMaxAge ends an ejection that no request has confirmed, because the function has too little traffic.
	ejectionMaxAge = 2 * time.Minute

	// A replica returns after so many consecutive successes that its former failure rate would produce them with a
	// probability of at most luckyRecovery. One that is ejected again within relapseTime needs the maximum.
	relapseTime           = 30 * time.Second
	luckyRecovery         = 0.01
	minSuccessesToRecover = 3
	maxSuccessesToRecover = 20

	// All ejections end after this many consecutive failures, if no other replica has succeeded for allFailingTime.
	allFailingRun  = 5
	allFailingTime = 3 * time.Second
)

// Ejection describes a replica that gets only probes, because it failed more often than its peers.
type Ejection struct {
	Node       perigee.NodeID
	Since      time.Time
	Own, Peers Counts // the results of the comparison
	Cause      string // of the latest failure
}

// Text explains the ejection.
func (e Ejection) Text() string {
	return fmt.Sprintf("%d of %d requests failed there (%s), compared with %d of %d on other replicas",
		e.Own.Failed, e.Own.Requests, e.Cause, e.Peers.Failed, e.Peers.Requests)
}

type ejection struct {
	Ejection
	failing         scope     // the requests that failed
	confirmedAt     time.Time // time of the latest failure
	nextProbe       schedule
	anyRequestAt    time.Time // from this time, even an unsuitable request becomes the probe
	successes       int       // consecutive
	successesNeeded int
}

func (r *replica) isEjected(now time.Time) bool {
	return r.ejection != nil && now.Sub(r.ejection.confirmedAt) < ejectionMaxAge
}

// covers reports whether the ejection applies to a request. Routes that have not failed stay.
func (e *ejection) covers(r Request) bool {
	return e.failing.routes.has(r.Route)
}

// Ejections returns the ejected replicas, oldest first.
func (t *Tracker) Ejections(now time.Time) (out []Ejection) {
	for _, r := range t.ejected {
		if r.isEjected(now) {
			out = append(out, r.ejection.Ejection)
		}
	}
	return out
}

// eject ends a comparison by ejecting its suspect.
func (t *Tracker) eject(c *comparison, now time.Time) {
	r := c.suspect
	r.ejection = &ejection{
		Ejection:        Ejection{Node: r.id, Since: now, Own: c.own, Peers: c.peers, Cause: r.failures.cause},
		failing:         c.scope,
		confirmedAt:     now,
		successesNeeded: maxSuccessesToRecover,
	}
	if now.Sub(r.recoveredAt) > relapseTime {
		needed := math.Ceil(math.Log(luckyRecovery) / math.Log(1-c.own.rate()))
		r.ejection.successesNeeded = min(max(int(needed), minSuccessesToRecover), maxSuccessesToRecover)
	}
	r.ejection.postponeProbe(now, t.requests)
	t.comparison, t.ejected = nil, append(t.ejected, r)
}

func (e *ejection) postponeProbe(now time.Time, requests uint64) {
	e.nextProbe.backOff(now, requests, minProbeWait)
	e.anyRequestAt = e.nextProbe.at.Add(e.nextProbe.wait / 2)
}

// claimProbe returns the ejected replica that a request should test, or nil. A probe waits a while for a suitable
// request: one that is safe, has the URL that failed, and would probably succeed on a healthy replica.
func (t *Tracker) claimProbe(request Request, now time.Time) (_ *replica, suitable bool) {
	for _, r := range t.ejected {
		e := r.ejection
		if !r.isEjected(now) || !e.covers(request) || !e.nextProbe.isDue(now, t.requests) {
			continue
		}

		repeatsFailure := request.Safe && (e.failing.anyURL || request.URL == e.failing.example.URL)
		suitable = repeatsFailure && t.failingClients&bitOf(request.Client) == 0 && t.failingURLs&bitOf(request.URL) == 0
		if suitable || !now.Before(e.anyRequestAt) {
			e.postponeProbe(now, t.requests)
			return r, suitable
		}
	}
	return nil, false
}

func bitOf(hash uint64) uint64 { return 1 << (hash % 64) }

// recordProbe records the outcome of a request to an ejected replica. After a success, the next probe follows at once.
func (t *Tracker) recordProbe(r *replica, p *Plan, res Result, now time.Time) Change {
	e := r.ejection
	if !e.covers(p.request) {
		if res.Outcome == Failed {
			e.failing.routes.add(p.request.Route)
		}
		return Unchanged
	}
	if res.Outcome == Failed {
		if t.failingURLs&bitOf(p.request.URL) == 0 {
			e.successes, e.confirmedAt, e.Cause = 0, now, res.Cause
		} else if p.probe == r && !p.suitable { // it fails on the other replicas too, so wait for a better probe
			e.nextProbe.hurry(now)
		}
		return Unchanged
	}
	if p.comparison != nil { // the request was sent before the ejection
		return Unchanged
	}
	e.successes++
	if e.successes < e.successesNeeded {
		e.nextProbe.hurry(now)
		e.anyRequestAt = now.Add(time.Second)
		return Unchanged
	}
	t.readmit(r)
	r.recoveredAt = now
	return Recovered
}

// readmit ends a replica's ejection, if it has one.
func (t *Tracker) readmit(r *replica) {
	if r.ejection == nil {
		return
	}
	r.ejection, r.failures = nil, recentFailures{}
	t.ejected = slices.DeleteFunc(t.ejected, func(other *replica) bool { return other == r })
	t.excuse.until = time.Time{} // there is a new peer to compare with
}

// recordOverall records an outcome for the revision as a whole. It reports whether it ended the ejections because
// all replicas fail.
func (t *Tracker) recordOverall(r *replica, request Request, failed bool, now time.Time) bool {
	client, url := bitOf(request.Client), bitOf(request.URL)
	switch {
	case r.ejection != nil:
	case failed:
		t.failingClients, t.failingURLs = t.failingClients|client, t.failingURLs|url
	default:
		t.failingClients, t.failingURLs, t.lastSuccess = t.failingClients&^client, t.failingURLs&^url, now
	}
	if !failed {
		t.failureRun = 0
		return false
	}
	t.failureRun++
	if len(t.ejected) == 0 || t.failureRun < allFailingRun || now.Sub(t.lastSuccess) < allFailingTime {
		return false
	}
	for len(t.ejected) > 0 {
		t.readmit(t.ejected[0])
	}
	return true
}
