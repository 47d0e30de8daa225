package edgeproxy

import (
	"cmp"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/cache"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/replicastats"
)

// SteeringOptions holds a client's steering options. Each is a region, a region group, or empty.
type SteeringOptions struct{ Prefer, Force string }

// ExplainHTTP reports how this node would route a request for fn right now, using the same logic and data as a real
// request. caller is the client's region and defaults to this node's. If the steering options would be rejected, the
// error has the message that the client would get.
//
// It uses the method, URL, headers and RemoteAddr of r. The last may be empty.
func (p *Proxy) ExplainHTTP(fn *perigee.Function, caller perigee.Region, asks SteeringOptions, r *http.Request) (placement.RouteReport, error) {
	v, pr := p.requestToExplain(fn, caller, asks, r)
	if pr != nil {
		return placement.RouteReport{}, steeringError{pr}
	}
	e := &explanation{request: v, now: time.Now()}
	e.follow(firstStep)
	if status, location := v.findRedirect(); status != 0 {
		e.keepOnly(placement.Ranked{Node: e.Entry, Region: e.Region, Warm: true, Reason: manifest.RedirectReason})
		e.Notes = []string{fmt.Sprintf("The route redirects to %s with status %d.", location, status)}
		return e.RouteReport, nil
	}

	if m := protectingManifest(v.view, v.fn, v.rollout); m != nil && !v.claimsSignature() {
		e.notef("A client needs the password in the secret %s.", m.PasswordSecret)
	}
	if v.onCandidate() {
		e.notef("The split gives this client the revision %s.", v.fn.Live.ID)
	}
	e.Split = p.splitOf(v.view, fn)
	e.Ejected = p.ejectedReplicas(v.view, fn, cmp.Or(v.measurement.live, v.measurement.stats), e.now)
	return e.RouteReport, nil
}

// requestToExplain returns the state that r would have before its first routing step.
func (p *Proxy) requestToExplain(fn *perigee.Function, caller perigee.Region, asks SteeringOptions, r *http.Request) (v *requestState, pr *errorResponse) {
	view := p.cfg.View()
	if pr = p.checkLevel(view, fn); pr != nil {
		return nil, pr
	}

	v = &requestState{proxy: p, clientRequest: r, host: canonicalHost(r.Host)}
	v.meta = requestMeta{
		entryRegion:  p.cfg.Region,
		clientRegion: cmp.Or(caller, p.cfg.Region),
		scheme:       cmp.Or(r.URL.Scheme, "http"),
		authorized:   fn.Live.Manifest.Private,
	}
	if r.TLS != nil {
		v.meta.scheme = "https"
	}
	_, v.meta.subdomain = view.Desired.CutSubdomain(v.host)
	v.setLiveFunction(view, fn)
	if client, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		v.meta.clientIP = client.Addr().Unmap().String()
		v.meta.country, _ = p.locateClient(client.Addr(), p.cfg.Region, view.Desired.Regions)
		v.applySplit(fn)
	}
	asked, query := extractSteering(r.Header, r.URL.RawQuery)
	asked = steeringOptions{cmp.Or(asks.Prefer, asked.prefer), cmp.Or(asks.Force, asked.force)}
	v.regionSteering, pr = resolveSteering(asked, v.fn, p.cfg.Steer)
	header := v.headersForFunction()
	v.outRequest = r.WithContext(v.takeBookmarkCookies(r.Context(), header))
	v.outRequest.Header, v.outRequest.URL = header, originFormURL(r.URL, query)
	v.functionRouting = p.functionRouting.getOrCreate(v.fn, view.Desired.Functions)
	v.findRouteCost(r)
	return v, pr
}

// explanation reports the decisions of the routing steps (steps.go) for a request that is not sent.
type explanation struct {
	placement.RouteReport
	request *requestState
	now     time.Time

	// chooseRegion sets these if a trial diverts a share of the requests.
	challenger      placement.Candidate
	challengerShare float64
}

func (e *explanation) notef(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(e.Notes, note) {
		e.Notes = append(e.Notes, note)
	}
}

// follow fills in the report, beginning with the given step.
func (e *explanation) follow(from routingStep) {
	v := e.request
	switch d := v.decide(from); d.step {
	case stepPublicFile:
		e.follow(d.step + 1)
		e.answerAtGateway()
	case stepCache:
		_, plan, bypass := v.consultCache()
		e.follow(d.step + 1)
		if bypass.Forward == "" && (plan.Use == cache.Serve || plan.Use == cache.Renew) {
			e.answerAtGateway()
		}
	case stepSingleInstance:
		e.rank()
		e.keepOnlyPrimary()
	case stepDatabase:
		e.routeToDatabase(d.database)
	case stepKnownReplay:
		if !e.replay(d.replay) && v.meta.jurisdiction == "" {
			v.regionSteering, v.mayRelaxSteering = placement.Steer{}, false
			e.follow(d.step + 1)
		}
	case stepSignedURL, stepRanking:
		e.rank()
	}
}

// answerAtGateway turns the report for a cache miss into that for a hit.
func (e *explanation) answerAtGateway() {
	if len(e.Candidates) > 0 && e.Candidates[0].Reason != ReasonCached {
		e.notef("Without the cached response, the request runs on %s in %s.", e.Candidates[0].Node, e.Candidates[0].Region)
	}
	e.keepOnly(placement.Ranked{Node: e.Entry, Region: e.Region, Warm: true, Reason: ReasonCached})
}

func (e *explanation) keepOnly(c placement.Ranked) {
	c.Score.Chance = 1
	e.Candidates, e.Changes, e.Refusal, e.Result = []placement.Ranked{c}, []string{}, nil, nil
	e.Others = slices.DeleteFunc(e.Others, func(o placement.Verdict) bool { return o.Node == c.Node })
}

func (e *explanation) keepOnlyPrimary() {
	c, why := e.request.primaryCandidate()
	if why != "" {
		e.Candidates, e.Changes = []placement.Ranked{}, []string{}
		e.Refusal = &placement.Refusal{
			Status: http.StatusServiceUnavailable,
			Cause:  placement.CauseAllowedDown,
			Detail: e.request.noPrimary(why).Error(),
		}
		return
	}
	if i := e.indexOf(c.Node); i >= 0 {
		c.Score = e.Candidates[i].Score
	}
	e.keepOnly(placement.Ranked(c))
	e.Changes = append(e.Changes, "a single instance runs at the function's primary: move that with `perigee state move`")
}

func (e *explanation) indexOf(id perigee.NodeID) int {
	return slices.IndexFunc(e.Candidates, func(c placement.Ranked) bool { return c.Node == id })
}

// routeToDatabase reports the nodes for a request in which route_by finds a database.
func (e *explanation) routeToDatabase(database string) {
	v := e.request
	err := v.steerToDatabase(v.clientRequest.Context(), database)
	e.rank()

	switch {
	case err != nil:
		e.Candidates, e.Changes = []placement.Ranked{}, []string{}
		e.Refusal = &placement.Refusal{Status: http.StatusServiceUnavailable, Cause: placement.CauseAllowedDown, Detail: err.Error()}
	case v.meta.located:
		for i := range e.Candidates {
			e.Candidates[i].Reason = placement.ReasonDatabase
		}
		e.Changes = []string{"the request runs beside the database " + database + ": change route_by"}
	}
}

// replay reports whether a node at the target of a remembered replay can take the request.
func (e *explanation) replay(known rememberedReplay) bool {
	if e.request.steerReplay(e.request.clientRequest.Context(), known.target, 0) != nil {
		return false
	}
	e.rank()
	for i := range e.Candidates {
		e.Candidates[i].Reason = placement.ReasonReplay
	}
	e.Changes = []string{fmt.Sprintf("the function asked to replay such requests, which %s remembers for another %v: change its header %s",
		e.Entry, known.expires.Sub(e.now).Round(time.Second), headerReplayCache)}
	return e.Refusal == nil
}

// rank starts the report afresh. Where a real request draws a random number, it follows every outcome and adds up the shares.
func (e *explanation) rank() {
	v := e.request
	v.useStats()
	v.measurement.explanation = e
	demand := v.placementInput()
	sides, suspicion := e.previewPlans()
	for i, side := range sides {
		v.measurement.plan = side.Plan
		ranked := v.rank(&demand, e.now, 0).Candidates
		if i == 0 {
			e.RouteReport = placement.ExplainRoute(demand, v.view, func(id perigee.NodeID) placement.Fact { return v.nodeStats(id, e.now) }, e.now)
			e.Candidates = e.Candidates[:0]
		}
		drawn := 0.0
		for _, c := range ranked {
			if chance := c.Score.Chance; chance > 0 {
				e.addOutcome(v.rank(&demand, e.now, drawn+chance/2).Candidates, demand, side.Share*chance)
				drawn += chance
			}
		}
	}
	e.noteSuspicion(suspicion)
	e.noteBlocked()
	e.noteExemptions()
}

func (e *explanation) previewPlans() ([]replicastats.Side, *replicastats.Suspicion) {
	v, s := e.request, e.request.measurement.stats
	if !v.isMeasured() {
		return []replicastats.Side{{Share: 1}}, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.Preview(v.identify(s.seed), v.meta.clientIP != "", e.now)
}

// addOutcome adds a ranking that a share of the requests get. The first one determines the order of the report.
func (e *explanation) addOutcome(ranked []placement.Candidate, demand placement.Demand, share float64) {
	e.challengerShare = 0
	candidates, _ := e.request.orderCandidates(ranked, demand, e.now)
	if len(e.Candidates) == 0 {
		for _, c := range candidates {
			e.addShare(c, 0)
		}
	}
	e.addShare(candidates[0], share*(1-e.challengerShare))
	if e.challengerShare > 0 {
		e.challenger.Reason = placement.ReasonProbe
		e.addShare(e.challenger, share*e.challengerShare)
		e.notef("A trial is comparing %s with %s, so the shares apply only to the next few requests.", e.challenger.Region, candidates[0].Region)
	}
}

func (e *explanation) addShare(c placement.Candidate, share float64) {
	i := e.indexOf(c.Node)
	if i < 0 {
		c.Score.Chance = share
		e.Candidates = append(e.Candidates, placement.Ranked(c))
		return
	}
	listed := &e.Candidates[i]
	if share > listed.Score.Chance {
		listed.Reason = c.Reason
	}
	listed.Score.Chance += share
}

// previewClass returns the results of replicastats.Class.Preview for the request's class. The caller holds s.mu.
func (e *explanation) previewClass(s *revisionStats, key classKey, options []replicastats.Option, stays bool) (usual replicastats.Choice, challenger int, share float64) {
	if s.classes[key] == nil && len(s.classes) >= maxClasses {
		key.host = ""
	}
	class := s.classes[key]
	if class == nil || stays {
		return usual, 0, 0
	}
	if result, ok := class.result(key); ok {
		result.Route = "" // the report may leave the residency
		e.Result = &result
	}
	if e.request.onCandidate() {
		return class.Follow(options, e.now), 0, 0
	}
	return class.Preview(options, e.now)
}

func (e *explanation) noteSuspicion(s *replicastats.Suspicion) {
	if s == nil || len(e.Candidates) < 2 {
		return
	}
	e.notef("Such requests have failed on %s (%s). Some go to other replicas, to find out whether they fail there too.", s.Node, s.Cause)
	if s.OneClient {
		e.notef("This applies only to the client whose requests failed.")
	}
}

// noteExemptions names the responses that the gateway may serve although the pin excludes it.
func (e *explanation) noteExemptions() {
	v := e.request
	if v.mayServeHere("") || v.proxy.responseCache == nil {
		return
	}
	if v.mayServeHere(perigee.ExemptFiles) {
		e.notef("pin_exempt lets %s serve a public file once a client has requested it there.", e.Entry)
	}
	if v.mayServeHere(perigee.ExemptCache) && v.fn.Live.Manifest.Cache.Enabled {
		e.notef("pin_exempt lets %s serve the responses that it has cached.", e.Entry)
	}
}

type steeringError struct{ *errorResponse }

func (e steeringError) Error() string { return e.message + " " + e.remedy }
