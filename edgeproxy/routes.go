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
	routeAge   = time.Second           // maximum age of cached routing choices
	routeEvery = 50 * time.Millisecond // minimum interval between rebuilds for node status changes in a large cluster
	routeSmall = 64                    // clusters up to this size rebuild on every View change

	// Retries are limited to a tenth of requests, so that an outage adds at most 10% load (see Google's Site
	// Reliability Engineering, chapter 21).
	retryShare     = 0.1
	firstRetries   = 100  // initial retry budget of a function
	maxRetryBudget = 1000 // maximum accumulated budget
)

// routes caches routing state for each function. Missing entries are rebuilt from the View.
type routes struct {
	mu    sync.Mutex // serialises changes of the map
	table atomic.Pointer[map[string]*route]
}

// route is this node's routing state for one function.
type route struct {
	prepared atomic.Pointer[cachedChoices]
	requests atomic.Uint64 // requests routed by this node

	mu      sync.Mutex // guards the fields below
	retries float64    // remaining retry budget
	hedges  float64    // remaining hedge budget
	latency latencyEstimator
	start   time.Duration // moving average of cold start time, biased towards slow starts
}

// cachedChoices holds the candidate nodes computed from one View.
type cachedChoices struct {
	fn       *perigee.Function
	desired  *perigee.Desired
	observed *perigee.Observed
	at       time.Time
	choices  *placement.Choices
}

func newRoutes() *routes {
	t := &routes{}
	t.table.Store(&map[string]*route{})
	return t
}

// of returns the entry for a function, creating it if necessary. Creating an entry also removes those of functions that
// are not in known.
func (t *routes) of(fn *perigee.Function, known map[string]*perigee.Function) *route {
	if r := (*t.table.Load())[fn.Name]; r != nil {
		return r
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	old := *t.table.Load()
	if r := old[fn.Name]; r != nil {
		return r
	}
	table := make(map[string]*route, len(old)+1)
	for name, r := range old {
		if known[name] != nil {
			table[name] = r
		}
	}
	r := &route{retries: firstRetries}
	table[fn.Name] = r
	t.table.Store(&table)
	return r
}

// Asked returns the number of requests that this node has routed to each function since it started, from clients and
// from local functions. The count may restart if a function is deleted and redeployed.
func (p *Proxy) Asked() iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		for name, r := range *p.routes.table.Load() {
			if !yield(name, r.requests.Load()) {
				return
			}
		}
	}
}

// fresh reports whether the cached choices are still valid.
func (p *cachedChoices) fresh(fn *perigee.Function, v *perigee.View, now time.Time) bool {
	age := now.Sub(p.at)
	return p.fn == fn && p.desired == v.Desired && age < routeAge &&
		(p.observed == v.Observed || age < routeEvery && len(v.Observed.Nodes) > routeSmall)
}

// countRequest counts a request and adds to the retry budget.
func (r *route) countRequest() {
	r.requests.Add(1)
	r.mu.Lock()
	r.retries = min(maxRetryBudget, r.retries+retryShare)
	r.mu.Unlock()
}

// allowRetry takes one retry from the budget. It returns false if the budget is exhausted.
func (r *route) allowRetry() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.retries < 1 {
		return false
	}
	r.retries--
	return true
}

// recordColdStart updates the cold start estimate, which rises quickly and falls slowly.
func (r *route) recordColdStart(took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if took > r.start {
		r.start = (r.start + took) / 2
	} else {
		r.start -= (r.start - took) / 8
	}
}

func (r *route) startTime() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.start
}

// choose is the fast path for routing a first attempt, using cached choices. It does not apply to steered requests,
// during a rollout, or to clients from other regions if the function has a callers rule. It returns the number of
// candidates written to out, or 0 if the caller must use placement.Route.
func (v *requestState) choose(now time.Time, chance float64, out []placement.Candidate) int {
	elsewhere := v.facts.region != "" && v.facts.region != v.proxy.cfg.Region
	if v.steer.Mode != placement.SteerNone || v.rollout != nil || elsewhere && len(v.fn.Policy().Callers) > 0 {
		return 0
	}
	p := v.route.prepared.Load()
	if p == nil || !p.fresh(v.fn, v.view, now) {
		fact := func(id perigee.NodeID) placement.Fact { return v.nodeFacts(id, now) }
		p = &cachedChoices{
			fn: v.fn, desired: v.view.Desired, observed: v.view.Observed, at: now,
			choices: placement.NewChoices(v.fn, v.proxy.cfg.Self, "", v.view, fact, now),
		}
		v.route.prepared.Store(p)
	}
	var room [placement.MaxCandidates]placement.Fact
	facts := room[:p.choices.Len()]
	for i := range facts {
		facts[i] = v.nodeFacts(p.choices.Node(i), now)
	}
	return p.choices.Pick(facts, now, chance, out)
}
