package placement

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Demand describes a request to be routed.
type Demand struct {
	Function *perigee.Function
	Entry    perigee.NodeID // the node that received the request; latencies are measured from it
	Caller   perigee.Region // the client's region, for caller rules; defaults to the region of Entry
	Steer    Steer
	Rollout  *Rollout                // which nodes run the live revision; nil means all
	Tried    map[perigee.NodeID]bool // nodes to skip because they refused this request or did not respond
	CallFree bool                    // the request is known to call none of the RestrictingCallees
}

// Steer is a client's request to run in a particular location. The caller must check that the manifest permits
// steering. The zero value means no preference.
type Steer struct {
	Mode  SteerMode
	Place string // a region or a group of regions
}

// SteerMode specifies whether the client's location is a preference or a requirement.
type SteerMode string

// Steering modes, as written in the manifest's steer key.
const (
	SteerNone   SteerMode = ""
	SteerPrefer SteerMode = "prefer" // use the location if possible
	SteerForce  SteerMode = "force"  // use the location or fail
)

// Fact holds the entry node's local measurements of one peer. The zero value is a peer that has never been contacted.
type Fact struct {
	RTT          time.Duration // smoothed round trip from the entry node
	Measured     bool          // if false, RTT is ignored and estimated from distance
	InFlight     int           // unanswered requests from this entry node
	Unreported   int           // requests sent that Load does not include
	Load         perigee.Load  // the latest load reported with a response
	LoadAt       time.Time     // when Load arrived; after LoadTTL, the View's value is used
	Penalty      time.Duration // lower bound on the node's score, caused by recent failures
	Start        time.Duration // the function's recent cold start time on any node; 0 if unknown
	EjectedUntil time.Time     // until this time, the node ranks behind all others that have the bundle

	Duration time.Duration // the function's expected duration on the node; if 0, the Service of Load is used
	Failing  bool          // the function's requests fail on the node, so it ranks behind the others that respond
	Probe    bool          // if it has a free slot, the node comes first among equally preferred ones, whatever its score

	Target  time.Duration // the time that the request's round trips to its data take from the node; see RouteCost
	Blocked bool          // the node cannot connect to a host that the request calls, so it ranks behind all that can
}

// LoadTTL is how long a load report from a response takes precedence over the View.
const LoadTTL = time.Second

// MaxCandidates is the maximum number of candidates in a Decision. To get more, call Route again with Demand.Tried set.
const MaxCandidates = 16

// Candidate is a node that may serve the request.
type Candidate struct {
	Node   perigee.NodeID
	Region perigee.Region
	Warm   bool   // the revision is loaded, so there is no cold start
	Reason Reason // reported in the receipt if this node serves the request
	Score  Score
}

// Decision is the result of Route. Exactly one field is set.
type Decision struct {
	Candidates []Candidate // distinct allowed nodes, best first; at most MaxCandidates
	Refusal    *Refusal    // why no node can serve the request
}

// maxTriesWithoutBundle limits how many nodes without the bundle are tried for one request, across all attempts.
// Each would download and start the function, which must not happen cluster-wide on every load spike.
const maxTriesWithoutBundle = 2

// Route returns the nodes that may serve a request, best first, or the reason there are none. fact, which may be nil,
// supplies the entry node's measurements. chance is a random number in [0, 1); the result is otherwise deterministic.
// docs/internals/routing.md has the full rules. In summary:
//
//  1. Nodes are skipped if a hard rule excludes them, or if they are revoked, draining, departed, dead,
//     already tried, or outside a location that the client forced. So are nodes whose calls another function
//     would refuse; see AvoidedForCallees.
//  2. Blocked nodes come last, after the nodes without the bundle. At most two of those are included, and only if a
//     reachable node can supply the bundle. Within each group, recently failed nodes (Failing, then EjectedUntil) come last.
//  3. The client's preferred location comes first, followed by the policy's prefer entries in order.
//     A node without a free slot loses this advantage.
//  4. A node that is being probed wins. Otherwise the lowest expected latency (Score) does, with a random
//     choice among nearly equal nodes.
//
// A function with one instance has one candidate, which is the same at every entry node.
//
// Route scans all nodes. Use Choices to avoid repeating that for every request.
func Route(d Demand, v *perigee.View, fact func(perigee.NodeID) Fact, now time.Time, chance float64) Decision {
	var terms [8]perigee.Term
	r := newRouteRequest(&d, v, terms[:0])
	facts := func(id perigee.NodeID) Fact { return Fact{} }
	if fact != nil {
		facts = fact
	}
	if r.oneInstance {
		return r.routeToInstance(facts, now)
	}

	list, fetch := topRankedNodes{limit: MaxCandidates}, topRankedNodes{limit: maxTriesWithoutBundle}
	var c eligibilityCounts
	for _, p := range v.Observed.Nodes {
		status := r.eligibilityOf(p)
		fn := d.Rollout.On(d.Function, p)
		if fn == nil {
			// The rollout leaves this node no revision to run. Like a draining node, it can still supply the bundle.
			fn = d.Function
			status = min(status, nodeDraining) // an unavailable or excluded node keeps its lower status
		}
		warmth := p.Revisions[fn.Live.ID]
		if c.count(status, warmth) != nodeEligible {
			continue
		}

		f := facts(p.ID)
		one := r.newCandidateNode(p, fn.Live, warmth)
		var o rankedNode
		one.computeScore(&f, now, &o)
		if warmth == perigee.Absent {
			fetch.add(&o)
		} else {
			list.add(&o)
		}
	}

	fetch.n = min(fetch.n, c.remainingTriesWithoutBundle())
	var buf [MaxCandidates + maxTriesWithoutBundle]rankedNode
	options := append(append(buf[:0], list.sorted()...), fetch.sorted()...)
	if len(options) == 0 {
		return Decision{Refusal: r.explainRefusal(facts)}
	}
	if list.n > 0 && options[list.n-1].class&classBlocked != 0 { // otherwise the two lists are in order already
		slices.SortFunc(options, func(a, b rankedNode) int { return compareRank(&a, &b) })
	}

	out := make([]Candidate, min(len(options), MaxCandidates))
	r.selectCandidates(options, c.onlyOneNodeAllowed(), chance, out)
	return Decision{Candidates: out}
}

// selectCandidates selects the first choice from a sorted, non-empty list and writes the candidates to out.
func (r *routeRequest) selectCandidates(options []rankedNode, only bool, chance float64, out []Candidate) {
	pickWeighted(options, r.Entry, chance)
	for i := range out {
		o := &options[i]
		out[i] = Candidate{
			Node:   o.peer.ID,
			Region: o.peer.Region,
			Warm:   o.score.Start == 0,
			Reason: ReasonNext,
			Score:  o.score,
		}
	}
	if !r.isRetry() {
		out[0].Reason = r.selectionReason(options, only)
	}
}

// eligibilityCounts tallies nodes by their eligibility for a request.
type eligibilityCounts struct {
	allowed, excluded  int
	triedWithoutBundle int
	bundleAvailable    bool // a reachable node has the bundle
}

func (c *eligibilityCounts) count(s eligibility, w perigee.Warmth) eligibility {
	c.bundleAvailable = c.bundleAvailable || (w >= perigee.Held && s >= nodeDraining)
	switch s {
	case nodeExcludedByRule, nodeRefusedByCallee:
		c.excluded++
	case nodeAlreadyTried:
		c.allowed++
		if w == perigee.Absent {
			c.triedWithoutBundle++
		}
	case nodeOutsideForcedLocation, nodeEligible:
		c.allowed++
	}
	return s
}

// remainingTriesWithoutBundle returns how many nodes without the bundle may become candidates.
func (c *eligibilityCounts) remainingTriesWithoutBundle() int {
	if !c.bundleAvailable {
		return 0
	}
	return max(0, maxTriesWithoutBundle-c.triedWithoutBundle)
}

// onlyOneNodeAllowed reports whether the hard rules exclude all nodes but one.
func (c *eligibilityCounts) onlyOneNodeAllowed() bool { return c.allowed == 1 && c.excluded > 0 }

// EquallyPreferred reports whether the prefer setting of fn gives two nodes the same rank.
func EquallyPreferred(fn *perigee.Function, v *perigee.View, a, b perigee.NodeID) bool {
	var terms [8]perigee.Term
	prefer, _, _ := parseTerms(fn.Policy().Prefer, terms[:0])
	p, q := v.Observed.Nodes[a], v.Observed.Nodes[b]
	return p != nil && q != nil && preferListIndex(prefer, p.NodeClaims, v.Desired.Regions) == preferListIndex(prefer, q.NodeClaims, v.Desired.Regions)
}
