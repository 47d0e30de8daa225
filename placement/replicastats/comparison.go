package replicastats

import (
	"math"
	"math/bits"
	"slices"
	"time"
)

// Error rates alone cannot tell a broken replica from bad requests, because the nearest replica gets all of both. A few
// failures therefore only start a comparison: requests like the failed ones are assigned at random to the suspect or
// to its peers. A bad request fails on either side, and no client can foresee the assignment.

const (
	failuresToSuspect = 3 // among a replica's last 16 requests; a canary run needs as many to fail
	failureMaxAge     = time.Minute

	// The suspect's share of the requests is small while it fails, which spares the clients, and large while it
	// succeeds, which keeps a false alarm cheap.
	shareAfterFailure = 1.0 / 8
	shareAfterSuccess = 0.8

	// evidenceToEject is a likelihood ratio. If the suspect is no worse than its peers, a comparison reaches it with a
	// probability below 1/evidenceToEject, whatever the clients send (Ville's inequality).
	evidenceToEject = 2000
	minRateRatio    = 1.5 // the suspect must also fail this many times as often as its peers

	successesToClear = 12 // consecutive successes of the suspect that end a comparison; more if it has failed in it
	maxPeersToTry    = 4  // peers that may fail as well before the requests are blamed

	maxTickets    = 64
	maxTicketWait = 2 * time.Second // how long a result waits for those of earlier requests
)

// scope is a set of requests: those of one client, those for one URL, both, or all.
type scope struct {
	example           Request
	anyClient, anyURL bool
	routes            routeSet // the routes of the requests; only these may be sent to another replica
}

func scopeOf(r Request) scope {
	s := scope{example: r}
	s.routes.add(r.Route)
	return s
}

func (s *scope) includes(r Request) bool {
	hasClient := s.anyClient || r.Client == s.example.Client
	hasURL := s.anyURL || r.URL == s.example.URL
	return hasClient && hasURL && s.routes.has(r.Route)
}

func (s *scope) widen(r Request) {
	s.anyClient = s.anyClient || r.Client != s.example.Client
	s.anyURL = s.anyURL || r.URL != s.example.URL
	s.routes.add(r.Route)
}

// addOtherRoutes widens the scope to o if that has further routes.
func (s *scope) addOtherRoutes(o scope) {
	before := s.routes
	for _, route := range o.routes.routes[:o.routes.size] {
		s.routes.add(route)
	}
	if s.routes != before {
		s.widen(o.example)
		s.anyClient, s.anyURL = s.anyClient || o.anyClient, s.anyURL || o.anyURL
	}
}

// routeSet holds the routes that have failed. When it overflows, it stands for all routes, because a broken replica would
// otherwise have to fail once on each.
type routeSet struct {
	routes [8]uint64
	size   int
	all    bool
}

func (s *routeSet) has(route uint64) bool { return s.all || slices.Contains(s.routes[:s.size], route) }

func (s *routeSet) add(route uint64) {
	switch {
	case s.has(route):
	case s.size == len(s.routes):
		s.all = true
	default:
		s.routes[s.size] = route
		s.size++
	}
}

// recentFailures holds a replica's latest outcomes.
type recentFailures struct {
	outcomes   uint16 // one bit per request, set for a failure; excused requests are left out
	requests   [failuresToSuspect]Request
	lastAt     time.Time
	cause      string
	excusedRun int // consecutive failures of excused requests
}

// watchForFailures records an outcome, and starts a comparison if the replica has failed too often.
func (t *Tracker) watchForFailures(r *replica, request Request, res Result, now time.Time) {
	f, failed, excused := &r.failures, res.Outcome == Failed, t.excuse.covers(request, now)
	if failed {
		f.cause = res.Cause
	}
	if excused {
		if !t.excuse.isRefutedBy(f, failed) {
			return
		}
		t.excuse.until, f.outcomes = now, math.MaxUint16
		f.requests = [...]Request{request, request, request}
	}
	f.outcomes <<= 1
	if !failed {
		return
	}
	if !excused && now.Sub(f.lastAt) > failureMaxAge {
		f.outcomes = 0
	}
	f.outcomes, f.lastAt = f.outcomes|1, now
	copy(f.requests[1:], f.requests[:])
	f.requests[0] = request

	switch c := t.comparison; {
	case c != nil && c.suspect == r && !c.isAbandoned(now):
		if !c.leftOut.covers(request, c.startedAt) {
			c.scope.widen(request)
		}
	case c != nil && now.Sub(c.activeAt) < maxTicketWait: // one comparison at a time
	case bits.OnesCount16(f.outcomes) >= failuresToSuspect && !res.Canary:
		c = &comparison{suspect: r, scope: scopeOf(request), leftOut: t.excuse, startedAt: now, activeAt: now}
		for _, earlier := range f.requests {
			c.scope.widen(earlier)
		}
		t.comparison = c
	}
}

// comparison is a randomized experiment that compares one replica with its peers.
type comparison struct {
	suspect             *replica
	scope               scope      // the requests that take part
	leftOut             excuse     // requests that were known to fail everywhere when the comparison began
	alsoFailing         []*replica // peers that did no better in earlier rounds
	peerFailures        *scope     // the requests that failed on peers; nil if none did
	peerRate            float64    // the peers' failure rate in the previous round
	startedAt, activeAt time.Time

	tickets      []*ticket // requests whose results have not been counted, oldest first
	own, peers   Counts
	failedPeers  []*replica
	ownSuccesses int     // consecutive
	logEvidence  float64 // logarithm of the likelihood ratio
}

// ticket is one request in a comparison.
type ticket struct {
	request   Request
	sentAt    time.Time
	share     float64 // the probability with which the request was to go to the suspect
	toSuspect bool
	done      bool
	ranOn     *replica
	outcome   Outcome
}

// Counts holds a number of requests, and how many of them failed.
type Counts struct{ Failed, Requests int }

func (c Counts) rate() float64 { return float64(c.Failed) / float64(max(1, c.Requests)) }

func (c *comparison) includes(r Request) bool {
	return c.scope.includes(r) && !c.suspect.working.has(r.URL) && !c.leftOut.covers(r, c.startedAt)
}

func (c *comparison) avoids(r *replica) bool {
	return r == c.suspect || slices.Contains(c.alsoFailing, r)
}

func (c *comparison) isAbandoned(now time.Time) bool { return now.Sub(c.activeAt) > failureMaxAge }

// suspectShare returns the probability with which the next request goes to the suspect.
func (c *comparison) suspectShare() float64 {
	if c.ownSuccesses > 0 {
		return shareAfterSuccess
	}
	return shareAfterFailure
}

// joinComparison assigns a request to one side of the comparison, if there is one that includes it.
func (t *Tracker) joinComparison(p *Plan, now time.Time, chance float64) {
	if t.comparison != nil && t.comparison.isAbandoned(now) {
		t.comparison = nil
	}
	c := t.comparison
	if c == nil || !c.includes(p.request) {
		return
	}
	share := c.suspectShare()
	p.comparison, p.toSuspect, c.activeAt = c, chance < share, now
	if len(c.tickets) == maxTickets && now.Sub(c.tickets[0].sentAt) > failureMaxAge { // a stream that may never end
		c.tickets = slices.Delete(c.tickets, 0, 1)
	}
	if len(c.tickets) < maxTickets {
		p.ticket = &ticket{request: p.request, sentAt: now, share: share, toSuspect: p.toSuspect}
		c.tickets = append(c.tickets, p.ticket)
	}
}

// settleTicket passes a result to the request's comparison. It reports whether that ejected the suspect.
func (t *Tracker) settleTicket(p *Plan, r *replica, res Result, now time.Time) (ejected bool) {
	c := p.comparison
	if c == nil || c != t.comparison {
		return false
	}

	meantForPeer := !p.toSuspect && !res.Diverted
	if meantForPeer && (c.avoids(r) || r.ejection != nil) { // no other peer may serve the request
		t.blameRequests(c, now)
		return false
	}

	if p.ticket != nil {
		p.ticket.done, p.ticket.ranOn, c.activeAt = true, r, now
		if !res.Diverted && p.toSuspect == (r == c.suspect) {
			p.ticket.outcome = res.Outcome
		}
	}

	// Results count in the order in which the requests were sent. Otherwise a near suspect's failures would be counted
	// long before those of a distant peer.
	for i := 0; i < len(c.tickets) && t.comparison == c; {
		switch k := c.tickets[i]; {
		case k.done:
			c.tickets = slices.Delete(c.tickets, i, i+1)
			if k.outcome != Unknown {
				c.count(k)
				ejected = t.judge(c, now)
			}
		case now.Sub(k.sentAt) > maxTicketWait:
			i++
		default:
			return false
		}
	}
	return ejected
}

// expectedRates returns the failure rates that the next result is weighed with. Before there are results, the suspect
// is expected to fail and the peers to succeed.
func (c *comparison) expectedRates() (own, peers float64) {
	own = (float64(c.own.Failed) + 2) / (float64(c.own.Requests) + 2.25)
	peers = (float64(c.peers.Failed) + 0.1) / (float64(c.peers.Requests) + 1)
	return own, min(own, peers)
}

// count adds a result to the evidence. It asks how much likelier the request's side is, given its outcome, if the
// suspect fails more often than if the side makes no difference.
func (c *comparison) count(k *ticket) {
	own, peers := c.expectedRates()
	side, rate := &c.peers, peers
	if k.toSuspect {
		side, rate = &c.own, own
	}
	overall := k.share*own + (1-k.share)*peers
	side.Requests++
	if k.outcome == Succeeded {
		c.logEvidence += math.Log((1 - rate) / (1 - overall))
		if k.toSuspect {
			c.ownSuccesses++
		}
		return
	}
	side.Failed++
	c.logEvidence += math.Log(rate / overall)
	if k.toSuspect {
		c.ownSuccesses = 0
		return
	}
	if c.peerFailures == nil {
		c.peerFailures = new(scopeOf(k.request))
	}
	c.peerFailures.widen(k.request)
	if !slices.Contains(c.failedPeers, k.ranOn) {
		c.failedPeers = append(c.failedPeers, k.ranOn)
	}
}

// judge ends the comparison or its round if the results allow it. It reports whether it ejected the suspect.
func (t *Tracker) judge(c *comparison, now time.Time) (ejected bool) {
	own, _ := c.expectedRates()
	switch {
	case c.logEvidence >= math.Log(evidenceToEject) && c.own.Failed >= 2 && c.own.rate() >= minRateRatio*c.peers.rate():
		t.eject(c, now)
		return true
	case c.ownSuccesses >= min(successesToClear+2*c.own.Failed, 4*successesToClear):
		t.endComparison(c.scope, rareFailureRate, now)
	case c.showsOnlyRareFailures() && c.logEvidence < 0:
		// Both sides fail now and then. Proving that they are equal would divert too many requests.
		t.endComparison(*c.peerFailures, 2*rareFailureRate, now)
	case c.peers.Failed >= failuresToSuspect && own < minRateRatio*c.peers.rate():
		next := &comparison{
			suspect:      c.suspect,
			scope:        c.scope,
			leftOut:      c.leftOut,
			alsoFailing:  slices.Concat(c.alsoFailing, c.failedPeers),
			peerFailures: c.peerFailures,
			peerRate:     c.peers.rate(),
			startedAt:    c.startedAt,
			activeAt:     now,
		}
		t.comparison = next
		if len(next.alsoFailing) >= maxPeersToTry {
			t.blameRequests(next, now)
		}
	}
	return false
}

// showsOnlyRareFailures reports whether the peers have failed too, and enough results show that the suspect rarely does.
func (c *comparison) showsOnlyRareFailures() bool {
	return c.own.Requests >= successesToClear && c.peers.Failed > 0 && c.own.rate() <= 2*rareFailureRate
}

// blameRequests ends a comparison that found no better replica.
func (t *Tracker) blameRequests(c *comparison, now time.Time) {
	if c.peerFailures != nil && c.peerRate > 0 {
		t.endComparison(*c.peerFailures, c.peerRate, now)
	} else {
		t.endComparison(c.scope, 1, now)
	}
	if t.lastSuccess.After(c.startedAt) || t.failureRun < failuresToSuspect {
		return
	}
	for _, r := range t.ejected { // one of them may be the better replica by now
		r.ejection.nextProbe.hurry(now)
		r.ejection.anyRequestAt = now
	}
}

const (
	minExcuse = 10 * time.Second
	// maxExcuse applies if most of the excused requests fail. It bounds the time until a peer that has recovered is found.
	maxExcuse = 20 * time.Second
	// Rare failures take many requests to compare, so they are excused for longer once a peer has shown them too.
	minExcuseOfRareOnes = 40 * time.Second
	maxExcuseOfRareOnes = 160 * time.Second

	rareFailureRate = 0.1
	// An excuse does not cover a run of failures that is less likely than this.
	unlikelyRun     = 1e-4
	maxExcusedBurst = 16
)

// excuse describes requests whose failures were found not to be a replica's fault. They start no comparison for a while.
type excuse struct {
	scope     scope
	rate      float64 // the fraction of them that is expected to fail
	until     time.Time
	length    time.Duration
	successes int // consecutive
	burst     int // so many consecutive failures are expected, whatever the rate
}

func (e *excuse) covers(r Request, now time.Time) bool {
	return now.Before(e.until) && e.scope.includes(r)
}

// isRefutedBy records the outcome of an excused request, and reports whether its replica fails too often for the excuse.
func (e *excuse) isRefutedBy(f *recentFailures, failed bool) bool {
	if !failed {
		if f.excusedRun, e.successes = 0, e.successes+1; e.successes >= successesToClear {
			e.rate = min(e.rate, 2*rareFailureRate)
		}
		return false
	}
	f.excusedRun, e.successes = f.excusedRun+1, 0
	if f.excusedRun <= e.burst || math.Pow(e.rate, float64(f.excusedRun)) >= unlikelyRun {
		return false
	}
	e.burst = min(2*f.excusedRun, maxExcusedBurst) // applies to the next excuse, if this is a false alarm
	return true
}

// endComparison ends the comparison without an ejection. Excuses that follow each other get longer.
func (t *Tracker) endComparison(excused scope, rate float64, now time.Time) {
	length, burst := minExcuse, 0
	if now.Sub(t.excuse.until) < failureMaxAge {
		burst = t.excuse.burst
		length = min(2*t.excuse.length, maxExcuseOfRareOnes)
		if rate >= 0.5 {
			length = min(length, maxExcuse)
		}
	}
	if t.comparison.peerFailures != nil && rate < 0.5 {
		length = max(length, minExcuseOfRareOnes)
	}
	if now.Before(t.excuse.until) { // two failing routes would otherwise take turns in endless comparisons
		excused.addOtherRoutes(t.excuse.scope)
	}
	t.comparison, t.excuse = nil, excuse{scope: excused, rate: rate, until: now.Add(length), length: length, burst: burst}
	for _, r := range t.replicas {
		r.failures.outcomes, r.failures.excusedRun = 0, 0
	}
}
