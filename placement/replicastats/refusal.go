package replicastats

import (
	"cmp"
	"slices"
	"time"
)

// Redirects and 4xx responses are too common to start a comparison, as failures do. But if requests that left their
// usual region get many more of them, the ranking must stop sending requests there.

const (
	minRefusals   = 3
	refusalMaxAge = 10 * time.Minute
	// A refusal is reported after so many further results in the usual region, or dropped if they are as bad.
	resultsToConfirm = 8
)

// refusal marks a region whose mix of statuses is worse than that of the usual region.
type refusal struct {
	since, seenAt time.Time
	status        Status
	own, usual    summary // usual has only the results after since
}

func (r *region) isRefusing(now time.Time) bool {
	return r != nil && r.refusal != nil && now.Sub(r.refusal.seenAt) < refusalMaxAge
}

// avoidRefusals returns the first option, unless its region refuses the requests and another one works.
func (c *Class) avoidRefusals(options []Option, now time.Time) Choice {
	if !c.find(options[0].Region).isRefusing(now) {
		return Choice{}
	}
	return Choice{Index: max(0, slices.IndexFunc(options, func(o Option) bool { return (o.Ready || o.Full) && !c.find(o.Region).isRefusing(now) }))}
}

// watchForRefusals takes note of a result that was added to r.
func (c *Class) watchForRefusals(r *region, res Response, now time.Time) {
	refused := res.Status != Answered && res.Status != Unanswered
	if refused {
		r.refusedOn = res.Node
	}
	switch usual := cmp.Or(c.current, c.nearest); {
	case r == usual:
		for _, other := range c.regions {
			other.confirmRefusal(res.Status)
		}
	case refused && usual != nil:
		r.noteRefusals(r.results.latest(resultsToConfirm), usual.results.all(), now)
	}
}

// noteRefusals marks the region if its results are clearly worse. Failures are left to the Tracker.
func (r *region) noteRefusals(own, usual summary, now time.Time) {
	evidence, status := own.evidenceOfWorseMix(usual)
	if evidence < strongEvidence || status == Unanswered || own.atLeast[status]-own.atLeast[Unanswered] < minRefusals {
		return
	}
	if !r.isRefusing(now) {
		r.refusal = &refusal{since: now}
	}
	r.refusal.seenAt, r.refusal.status, r.refusal.own = now, status, own
}

// confirmRefusal drops the mark if the usual region refuses the requests too, now that it gets them.
func (r *region) confirmRefusal(usual Status) {
	f := r.refusal
	if f == nil || f.usual.n == windowSize {
		return
	}
	f.usual.add(sample{status: usual})
	if f.usual.n >= resultsToConfirm && f.own.share(f.status) < minRateRatio*f.usual.share(f.status) {
		r.refusal = nil
	}
}

// Refusals returns the replicas that the Class avoids because they refuse or redirect its requests.
func (c *Class) Refusals(now time.Time) (out []Ejection) {
	for _, r := range c.regions {
		f := r.refusal
		if !r.isRefusing(now) || f.usual.n < resultsToConfirm {
			continue
		}
		cause := "status 4xx"
		if f.status == Redirected {
			cause = "status 3xx"
		}
		counts := func(s summary) Counts { return Counts{Failed: int(s.atLeast[f.status]), Requests: int(s.n)} }
		out = append(out, Ejection{
			Node:  r.refusedOn,
			Since: f.since,
			Own:   counts(f.own),
			Peers: counts(f.usual),
			Cause: cause,
		})
	}
	return out
}
