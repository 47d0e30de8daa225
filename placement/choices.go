package placement

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// maxPrecomputedCandidates is the number of precomputed candidates. Other nodes are considered only if all of
// these are full or failing.
const maxPrecomputedCandidates = 16

// Choices is a precomputed list of the best nodes for one function and entry node. It is valid only for the View it was
// built from, and only for first attempts without client steering. It is immutable and safe for concurrent use. Picking
// from it takes 2 µs, compared with 100 µs for ranking a thousand nodes.
type Choices struct {
	parsedRequest        routeRequest
	requestToRoute       Demand
	nodes                []candidateNode
	onlyOneNodeAllowed   bool // the hard rules leave no other node
	hasMoreEligibleNodes bool // more nodes are eligible than the list holds
}

// NewChoices precomputes candidates for requests to fn that arrive at entry. caller is the clients' region and defaults
// to the entry node's. fact is the same as for Route. If the result is empty, call Route instead.
func NewChoices(fn *perigee.Function, entry perigee.NodeID, caller perigee.Region, v *perigee.View, fact func(perigee.NodeID) Fact, now time.Time) *Choices {
	c := &Choices{requestToRoute: Demand{Function: fn, Entry: entry, Caller: caller}}
	c.parsedRequest = newRouteRequest(&c.requestToRoute, v, nil)
	if c.parsedRequest.oneInstance {
		if node, found := c.parsedRequest.instanceNode(); found {
			c.nodes = append(c.nodes, node)
		}
		return c
	}
	type rated struct {
		rankedNode
		candidateNode
	}
	var all []rated
	var n eligibilityCounts
	for _, p := range v.Observed.Nodes {
		warmth := p.Revisions[fn.Live.ID]
		if n.count(c.parsedRequest.eligibilityOf(p), warmth) != nodeEligible || warmth == perigee.Absent {
			continue
		}
		known := fact(p.ID)
		one := c.parsedRequest.newCandidateNode(p, fn.Live, warmth)
		idle := one // a copy that is ranked as if the node were idle; Pick accounts for the current load
		quiet := *p
		quiet.Load = perigee.Load{Service: p.Load.Service}
		idle.peer = &quiet
		r := rated{candidateNode: one}
		idle.computeScore(&Fact{RTT: known.RTT, Measured: known.Measured, Start: known.Start}, now, &r.rankedNode)
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b rated) int { return compareRank(&a.rankedNode, &b.rankedNode) })
	c.hasMoreEligibleNodes = len(all) > maxPrecomputedCandidates
	for _, o := range all[:min(len(all), maxPrecomputedCandidates)] {
		c.nodes = append(c.nodes, o.candidateNode)
	}
	c.onlyOneNodeAllowed = n.onlyOneNodeAllowed()
	return c
}

// Len returns the number of nodes.
func (c *Choices) Len() int { return len(c.nodes) }

// Node returns the i-th node.
func (c *Choices) Node(i int) perigee.NodeID { return c.nodes[i].peer.ID }

// Pick ranks the nodes for one request as Route does, without allocating. It writes up to len(out) candidates, best
// first, and returns their number. facts[i] must describe Node(i). A result of 0 means that the caller must fall back
// to Route, because the list is empty or its nodes are full, blocked or failed recently.
func (c *Choices) Pick(facts []Fact, now time.Time, chance float64, out []Candidate) int {
	var buf [maxPrecomputedCandidates]rankedNode
	options := buf[:len(c.nodes)]
	for i := range options {
		c.nodes[i].computeScore(&facts[i], now, &options[i])
		for k := i; k > 0 && compareRank(&options[k], &options[k-1]) < 0; k-- { // insertion sort, since they are nearly sorted
			options[k], options[k-1] = options[k-1], options[k]
		}
	}

	if len(options) == 0 {
		return 0
	}
	best := &options[0]
	if best.class&classBlocked != 0 { // a node without the bundle may reach the host
		return 0
	}
	if c.hasMoreEligibleNodes && (best.isSaturated() || best.class&(classFailing|classEjected) != 0) {
		return 0
	}

	n := min(len(options), len(out))
	c.parsedRequest.selectCandidates(options, c.onlyOneNodeAllowed, chance, out[:n])
	return n
}
