package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Refusal explains why no node can serve a request. Its text is sent to the client and contains no network addresses.
type Refusal struct {
	Status  int      `json:"status"`            // 503 if no node is available, 403 if a forced location is not allowed
	Cause   Cause    `json:"cause"`             // category of the refusal; docs/reference/routing-reasons.md describes each one
	Rule    string   `json:"rule,omitempty"`    // the excluding rule in manifest syntax, such as `pin = ["fra"]`, if any
	Nearest *Nearest `json:"nearest,omitempty"` // the nearest routable node that Rule excludes, if any
	Detail  string   `json:"detail"`            // the full explanation in one sentence
}

// Nearest is the nearest node that a rule excludes.
type Nearest struct {
	Node   perigee.NodeID `json:"node"`
	Region perigee.Region `json:"region"`
	RTT    time.Duration  `json:"rtt"` // from the entry node: measured, or estimated from distance
}

// Cause classifies a Refusal.
type Cause string

// Refusal causes, with their HTTP status codes.
const (
	CauseNoneAllowed  Cause = "none-allowed"   // 503: no node of the cluster satisfies the hard rules
	CauseAllowedDown  Cause = "allowed-down"   // 503: the allowed nodes are down or draining
	CauseAllTried     Cause = "all-tried"      // 503: every available node refused the request or did not respond
	CauseNoCopy       Cause = "no-copy"        // 503: no reachable node has the bundle yet
	CauseForceDenied  Cause = "force-denied"   // 403: the hard rules exclude all nodes in the forced location
	CauseForceUnknown Cause = "force-unknown"  // 403: the forced location is unknown
	CauseForceEmpty   Cause = "force-no-nodes" // 503: the forced location is allowed but has no nodes
)

// explainRefusal explains why there is no candidate. It is off the hot path, so it scans all nodes again.
func (r *routeRequest) explainRefusal(facts func(perigee.NodeID) Fact) *Refusal {
	c := r.summarizeUnavailable(facts)
	if r.Steer.Mode == SteerForce {
		return r.explainForcedRefusal(c)
	}
	rule := strings.Join(c.excludingRules, " and ")
	switch {
	case c.nodeCount == 0:
		return c.buildRefusal(503, CauseNoneAllowed, "", "this cluster has no node")
	case len(c.allowedNodes) == 0:
		return c.buildRefusal(503, CauseNoneAllowed, rule, fmt.Sprintf("%s %s no node of this cluster", rule, c.allowOrAllows()))
	case rule == "":
		return c.buildRefusal(503, c.cause(), "", "no placement rule excludes a node, but no node can serve the request: "+joinTruncated(c.allowedNodes))
	}
	return c.buildRefusal(503, c.cause(), rule, fmt.Sprintf("%s %s only %s", rule, c.allowOrAllows(), joinTruncated(c.allowedNodes)))
}

// explainForcedRefusal explains a refusal when the client forced a location. c covers only the nodes in that
// location.
func (r *routeRequest) explainForcedRefusal(c *refusalSummary) *Refusal {
	place := r.Steer.Place
	force := fmt.Sprintf("force = %.80q", place)
	switch {
	case c.nodeCount == 0 && !r.rules.regions.Known(place):
		return c.buildRefusal(403, CauseForceUnknown, force, fmt.Sprintf("the client forced %.80q, which is not a region or group of this cluster", place))
	case c.nodeCount == 0 && r.rules.anyRegionIn(r.steeredLocation, r.rules.mayRunInRegion):
		c.nearestExcluded = c.nearestOutsideForced
		return c.buildRefusal(503, CauseForceEmpty, force, fmt.Sprintf("the client forced %s, where this cluster has no node", place))
	case c.nodeCount == 0:
		c.excludingRules = r.rules.formatAll()
		fallthrough
	case len(c.allowedNodes) == 0:
		rule := strings.Join(c.excludingRules, " and ")
		return c.buildRefusal(403, CauseForceDenied, rule, fmt.Sprintf("the client forced %s, where %s %s no node", place, rule, c.allowOrAllows()))
	}
	c.excludingRules, c.nearestExcluded = nil, c.nearestOutsideForced
	return c.buildRefusal(503, c.cause(), force, fmt.Sprintf("the client forced %s, where only %s may run it", place, joinTruncated(c.allowedNodes)))
}

// refusalSummary collects the reasons why each node cannot serve a request.
type refusalSummary struct {
	nodeCount            int      // number of unrevoked nodes, within the forced location if there is one
	allowedNodes         []string // allowed nodes and why each is unavailable, nearest first
	anyNodeTried         bool     // an allowed node was already tried
	anyLacksBundle       bool     // an allowed node is up and untried, but lacks the bundle
	excludingRules       []string // the hard rules that exclude some node
	nearestExcluded      *Nearest // the nearest routable node that the rules exclude
	nearestOutsideForced *Nearest // the nearest routable, allowed node outside the forced location
	rttIsEstimated       map[perigee.NodeID]bool
	entryNode            perigee.NodeID
}

// summarizeUnavailable collects why each node cannot serve the request, and the nearest nodes that could without the
// hard rules or the client's forced location.
func (r *routeRequest) summarizeUnavailable(facts func(perigee.NodeID) Fact) *refusalSummary {
	type neighbour struct {
		*perigee.Peer
		Nearest
	}

	// The nodes are sorted by distance, so that the first one found of each kind is the nearest.
	c := &refusalSummary{rttIsEstimated: map[perigee.NodeID]bool{}, entryNode: r.Entry}
	var all []neighbour
	for id, p := range r.view.Observed.Nodes {
		f := facts(id)
		c.rttIsEstimated[id] = !f.Measured
		all = append(all, neighbour{p, Nearest{id, p.Region, r.rttTo(p, &f)}})
	}
	slices.SortFunc(all, func(a, b neighbour) int {
		return cmp.Or(cmp.Compare(a.RTT, b.RTT), strings.Compare(string(a.Node), string(b.Node)))
	})

	var excluding [numExclusions]bool
	for _, n := range all {
		ex := r.rules.excludingRuleFor(r.functionOn(n.Peer), n.Peer)
		switch {
		case r.view.Desired.Revoked[n.ID]:
			continue
		case r.Steer.Mode == SteerForce && !r.inSteeredLocation(n.NodeClaims):
			if c.nearestOutsideForced == nil && ex == notExcluded && n.Routable() {
				c.nearestOutsideForced = &n.Nearest
			}
			continue
		}

		c.nodeCount++
		if ex != notExcluded {
			excluding[ex] = true
			if c.nearestExcluded == nil && n.Routable() {
				c.nearestExcluded = &n.Nearest
			}
			continue
		}
		c.allowedNodes = append(c.allowedNodes, fmt.Sprintf("%s (%s)", n.ID, c.unavailableReason(r, n.Peer)))
	}

	for ex, does := range excluding {
		switch {
		case !does:
		case exclusion(ex) == excludedAsUnable: // no placement rule: the node cannot run this function's code
			c.excludingRules = append(c.excludingRules, runtimeRule(r.Function))
		default:
			c.excludingRules = append(c.excludingRules, r.rules.formatRule(exclusion(ex)))
		}
	}
	return c
}

// unavailableReason returns why an allowed node cannot serve, and updates c.anyNodeTried and c.anyLacksBundle.
func (c *refusalSummary) unavailableReason(r *routeRequest, p *perigee.Peer) string {
	switch {
	case p.State == perigee.NodeLeft:
		return "left"
	case p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect:
		return "down"
	case p.Draining:
		return "draining"
	case r.avoided[p.ID] != "":
		return "excluded by the hard rules of a called function"
	case r.Tried[p.ID]:
		c.anyNodeTried = true
		return "rejected the request or did not respond"
	case r.Rollout.On(r.Function, p) == nil:
		c.anyLacksBundle = true
		return "not reached by the rollout: " + r.Rollout.Text()
	}
	c.anyLacksBundle = true
	return "no copy of the bundle"
}

func (c *refusalSummary) cause() Cause {
	switch {
	case c.anyNodeTried:
		return CauseAllTried
	case c.anyLacksBundle:
		return CauseNoCopy
	}
	return CauseAllowedDown
}

// allowOrAllows returns "allow" or "allows", depending on the number of rules.
func (c *refusalSummary) allowOrAllows() string {
	if len(c.excludingRules) > 1 {
		return "allow"
	}
	return "allows"
}

// buildRefusal builds the Refusal and appends the nearest excluded node to its detail.
func (c *refusalSummary) buildRefusal(status int, cause Cause, rule, detail string) *Refusal {
	if n := c.nearestExcluded; n != nil {
		pronoun, away := "it excludes", ""
		if len(c.excludingRules) > 1 {
			pronoun = "they exclude"
		}
		switch {
		case n.Node == c.entryNode:
			away = "which received the request"
		case c.rttIsEstimated[n.Node]:
			away = "about " + formatMillis(n.RTT) + " away"
		default:
			away = formatMillis(n.RTT) + " away"
		}
		detail += fmt.Sprintf("; the nearest node %s is %s in %s, %s", pronoun, n.Node, n.Region, away)
	}
	return &Refusal{Status: status, Cause: cause, Rule: rule, Nearest: c.nearestExcluded, Detail: detail}
}
