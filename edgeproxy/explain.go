package edgeproxy

import (
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Wish holds a client's steering options. Each is a region, a region group, or empty.
type Wish struct{ Prefer, Force string }

// Explain reports how this node would route a request for fn right now, using the same logic and data as a real
// request. caller is the client's region and defaults to this node's. If the steering options would be rejected, the
// error has the message that the client would get.
func (p *Proxy) Explain(fn *perigee.Function, caller perigee.Region, asks Wish) (placement.RouteReport, error) {
	return p.ExplainRequest(fn, caller, asks, http.MethodGet, "/")
}

// ExplainRequest is like Explain for a request with the given method and path.
func (p *Proxy) ExplainRequest(fn *perigee.Function, caller perigee.Region, asks Wish, method, path string) (placement.RouteReport, error) {
	return p.ExplainHTTP(fn, caller, asks, &http.Request{Method: method, URL: &url.URL{Path: path}})
}

// ExplainHTTP is like Explain for a request with the method, host, path and credentials of r.
func (p *Proxy) ExplainHTTP(fn *perigee.Function, caller perigee.Region, asks Wish, r *http.Request) (placement.RouteReport, error) {
	steer, pr := resolveSteering(steeringOptions{asks.Prefer, asks.Force}, fn, p.cfg.Steer)
	if pr != nil {
		return placement.RouteReport{}, steeringError{pr}
	}
	now := time.Now()
	view := p.cfg.View()
	v := &requestState{proxy: p, fn: fn, view: view, rollout: p.rollout(view, fn), functionRouting: p.functionRouting.getOrCreate(fn, view.Desired.Functions)}
	v.clientRequest, v.regionSteering = r, steer
	v.findRouteCost(r)
	v.useStats()
	d := placement.Demand{Function: fn, Entry: p.cfg.Self, Caller: caller, Steer: steer, Rollout: v.rollout}
	report := placement.ExplainRoute(d, view, func(id perigee.NodeID) placement.Fact { return v.nodeStats(id, now) }, now)
	if v.needsPrimary() {
		v.explainPrimary(&report)
	} else if len(report.Candidates) > 0 {
		report.Candidates[0].Reason = v.reasonWithData((*placement.Candidate)(&report.Candidates[0]))
		v.explainRegion(&report, now)
	}
	report.Hedge, report.Split = v.planHedge(report.Candidates, now), p.splitOf(view, fn)
	report.Ejected = p.ejectedReplicas(view, fn, v.measurement.stats, now)
	return report, nil
}

// explainPrimary leaves only the candidate that tryPrimary would use.
func (v *requestState) explainPrimary(report *placement.RouteReport) {
	ranked := report.Candidates
	report.Candidates, report.Changes = []placement.Ranked{}, []string{}
	c, why := v.primaryCandidate()
	if why != "" {
		report.Refusal = &placement.Refusal{Status: http.StatusServiceUnavailable, Cause: placement.CauseAllowedDown, Detail: v.noPrimary(why).Error()}
		return
	}
	if i := slices.IndexFunc(ranked, func(r placement.Ranked) bool { return r.Node == c.Node }); i >= 0 {
		c.Score = ranked[i].Score
	}
	c.Score.Chance = 1
	report.Candidates, report.Refusal = append(report.Candidates, placement.Ranked(c)), nil
	report.Others = slices.DeleteFunc(report.Others, func(o placement.Verdict) bool { return o.Node == c.Node })
	report.Changes = append(report.Changes, "a single instance runs at the function's primary: move that with `perigee state move`")
}

// explainRegion reorders the candidates of a report as chooseRegion would.
func (v *requestState) explainRegion(report *placement.RouteReport, now time.Time) {
	candidates := make([]placement.Candidate, len(report.Candidates))
	for i, c := range report.Candidates {
		candidates[i] = placement.Candidate(c)
	}
	if v.stayAtPrimary(candidates, now) {
		for i, c := range candidates {
			report.Candidates[i] = placement.Ranked(c)
		}
		return
	}
	var list optionList
	options, key := list.fill(v, candidates, now), v.classKey(report.Caller)
	s := v.measurement.stats
	s.mu.Lock()
	defer s.mu.Unlock()
	class := s.classes[key]
	if class == nil || !v.hasClass() {
		return
	}
	list.apply(v, class.Follow(options, now), candidates)
	for i, c := range candidates {
		report.Candidates[i] = placement.Ranked(c)
	}
	if result, ok := class.result(key); ok {
		report.Result = &result
		result.Route = "" // the report may leave the residency
	}
}

// RouteResults returns what this gateway has measured for the routes of a function's live revision, in no particular
// order. The results name paths and hosts, so they must stay within the function's residency.
func (p *Proxy) RouteResults(function string) (out []placement.RouteResult) {
	r := (*p.functionRouting.table.Load())[function]
	if r == nil || r.liveStats.Load() == nil {
		return nil
	}
	s := r.liveStats.Load()
	inUse := map[perigee.Region]bool{} // results from other regions are out of date
	for _, n := range p.cfg.View().Observed.Nodes {
		inUse[n.Region] = inUse[n.Region] || n.Routable() && n.Revisions[s.revision] > perigee.Absent
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, class := range s.classes {
		if result, ok := class.result(key); ok && inUse[result.Runs] {
			out = append(out, result)
		}
	}
	return out
}

func (c *requestClass) result(key classKey) (placement.RouteResult, bool) {
	m := c.Measured()
	return placement.RouteResult{
		Route:       c.label,
		Host:        key.host,
		Credentials: key.credentials,
		Runs:        m.Region,
		Requests:    m.Requests,
		Median:      m.Median,
		Nearest:     m.Nearest,
	}, m.Requests > 0 && key.route != ""
}

// planHedge returns when and where a request to the best candidate would be hedged, or nil if it would not be.
func (v *requestState) planHedge(list []placement.Ranked, now time.Time) *placement.Hedge {
	hedgeDelay, known := v.functionRouting.hedgeDelay()
	if !known || len(list) < 2 || v.routeCost.StaysAt() != "" || list[0].Node == v.proxy.cfg.Self {
		return nil
	}
	others := make([]placement.Candidate, len(list)-1)
	for i, c := range list[1:] {
		others[i] = placement.Candidate(c)
	}
	to := v.firstIdleCandidate(others, now)
	if to == nil {
		return nil
	}
	return &placement.Hedge{Node: to.Node, Region: to.Region, After: perigee.Duration(list[0].Score.Way + hedgeDelay)}
}

type steeringError struct{ *errorResponse }

func (e steeringError) Error() string { return e.message + " " + e.remedy }
