package edgeproxy

import (
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const (
	maxCandidateCacheAge        = time.Second           // maximum age of cached routing choices
	minCandidateRebuildInterval = 50 * time.Millisecond // minimum interval between rebuilds for node status changes in a large cluster
	smallClusterSize            = 64                    // clusters up to this size rebuild on every View change

	// maxColdStartAge limits how long one slow start keeps requests away from nearer nodes that are cold.
	maxColdStartAge = 10 * time.Minute

	// Retries are limited to a tenth of requests, so that an outage adds at most 10% load (see Google's Site
	// Reliability Engineering, chapter 21).
	retryBudgetPerRequest = 0.1
	initialRetryBudget    = 100  // initial retry budget of a function
	maxRetryBudget        = 1000 // maximum accumulated budget
)

// routingTable caches routing state for each function. Missing entries are rebuilt from the View.
type routingTable struct {
	mu    sync.Mutex // serialises changes of the map
	table atomic.Pointer[map[string]*routingState]
}

// routingState is this node's routing state for one function.
type routingState struct {
	candidates      atomic.Pointer[cachedCandidates]
	splitCandidates atomic.Pointer[cachedCandidates] // the nodes for the new revision in a traffic split
	liveStats       atomic.Pointer[revisionStats]
	splitStats      atomic.Pointer[revisionStats] // for the new revision in a traffic split
	calleeRules     atomic.Pointer[calleeRuleCheck]
	replays         replayCache
	requestCount    atomic.Uint64 // requests routed by this node

	mu           sync.Mutex    // guards the fields below
	retryBudget  float64       // remaining retry budget
	avgColdStart time.Duration // moving average of cold start time, biased towards slow starts
	coldStartAt  time.Time     // time of the latest cold start
}

// cachedCandidates holds the candidate nodes computed from one View.
type cachedCandidates struct {
	fn         *perigee.Function
	desired    *perigee.Desired
	observed   *perigee.Observed
	computedAt time.Time
	choices    *placement.Choices
}

func newRoutingTable() *routingTable {
	t := &routingTable{}
	t.table.Store(&map[string]*routingState{})
	return t
}

// getOrCreate returns the entry for a function, creating it if necessary. Creating an entry also removes those of
// functions that are missing from the known map.
func (t *routingTable) getOrCreate(fn *perigee.Function, known map[string]*perigee.Function) *routingState {
	if r := (*t.table.Load())[fn.Name]; r != nil {
		return r
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	old := *t.table.Load()
	if r := old[fn.Name]; r != nil {
		return r
	}
	table := make(map[string]*routingState, len(old)+1)
	for name, r := range old {
		if known[name] != nil {
			table[name] = r
		}
	}
	r := &routingState{retryBudget: initialRetryBudget}
	table[fn.Name] = r
	t.table.Store(&table)
	return r
}

// Asked returns the number of requests that this node has routed to each function since it started, from clients and
// from local functions. The count may restart if a function is deleted and redeployed.
func (p *Proxy) Asked() iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		for name, r := range *p.functionRouting.table.Load() {
			if !yield(name, r.requestCount.Load()) {
				return
			}
		}
	}
}

// isFresh reports whether the cached choices are still valid.
func (p *cachedCandidates) isFresh(fn *perigee.Function, v *perigee.View, now time.Time) bool {
	age := now.Sub(p.computedAt)
	if p.fn != fn || p.desired != v.Desired || age >= maxCandidateCacheAge {
		return false
	}
	if p.observed == v.Observed {
		return true
	}

	// Only the status of nodes has changed. A large cluster limits how often that causes a rebuild.
	return age < minCandidateRebuildInterval && len(v.Observed.Nodes) > smallClusterSize
}

// countRequest counts a request and adds to the retry budget.
func (r *routingState) countRequest() {
	r.requestCount.Add(1)
	r.mu.Lock()
	r.retryBudget = min(maxRetryBudget, r.retryBudget+retryBudgetPerRequest)
	r.mu.Unlock()
}

// allowRetry takes one retry from the budget. It returns false if the budget is exhausted.
func (r *routingState) allowRetry() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.retryBudget < 1 {
		return false
	}
	r.retryBudget--
	return true
}

// recordColdStart updates the cold start estimate, which rises quickly and falls slowly.
func (r *routingState) recordColdStart(elapsed time.Duration, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.coldStartAt) > maxColdStartAge {
		r.avgColdStart = 0
	}
	r.coldStartAt = now
	if elapsed > r.avgColdStart {
		r.avgColdStart = (r.avgColdStart + elapsed) / 2
	} else {
		r.avgColdStart -= (r.avgColdStart - elapsed) / 8
	}
}

// coldStartEstimate returns 0 if there was no recent cold start.
func (r *routingState) coldStartEstimate(now time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.coldStartAt) > maxColdStartAge {
		return 0
	}
	return r.avgColdStart
}

// pickCachedCandidates is the fast path for routing a first attempt, using cached choices. It does not apply to
// steered requests, during a rollout, or to clients from other regions if a callers rule may apply. It
// returns the number of candidates written to out, or 0 if the caller must use placement.Route.
func (v *requestState) pickCachedCandidates(now time.Time, random float64, out []placement.Candidate) int {
	if v.regionSteering.Mode != placement.SteerNone || v.rollout != nil {
		return 0
	}
	elsewhere := v.meta.clientRegion != "" && v.meta.clientRegion != v.proxy.cfg.Region
	if elsewhere && v.dependsOnClientRegion() {
		return 0
	}

	cached := &v.functionRouting.candidates
	if v.onCandidate() {
		cached = &v.functionRouting.splitCandidates
	}
	p := cached.Load()
	if p == nil || !p.isFresh(v.fn, v.view, now) {
		fact := func(id perigee.NodeID) placement.Fact { return v.nodeStats(id, now) }
		p = &cachedCandidates{
			fn:         v.fn,
			desired:    v.view.Desired,
			observed:   v.view.Observed,
			computedAt: now,
			choices:    placement.NewChoices(v.fn, v.proxy.cfg.Self, "", v.view, fact, now),
		}
		cached.Store(p)
	}
	if v.routeCost.FollowsData() && p.choices.Len() == placement.MaxCandidates {
		return 0 // the choices are the nearest replicas, and may lack the one beside the data
	}

	var buf [placement.MaxCandidates]placement.Fact
	facts := buf[:p.choices.Len()]
	for i := range facts {
		facts[i] = v.nodeStats(p.choices.Node(i), now)
	}
	return p.choices.Pick(facts, now, random, out)
}
