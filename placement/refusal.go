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
	Cause   Cause    `json:"cause"`             // see docs/placement.md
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

// refusal explains why there is no candidate. It is off the hot path, so it scans all nodes again.
func (r *request) refusal(facts func(perigee.NodeID) Fact) *Refusal {
	c := r.summarize(facts)
	if r.Steer.Mode == SteerForce {
		return r.forceRefusal(c)
	}
	rule := strings.Join(c.rules, " and ")
	switch {
	case c.members == 0:
		return c.refuse(503, CauseNoneAllowed, "", "this cluster has no node")
	case len(c.allowed) == 0:
		return c.refuse(503, CauseNoneAllowed, rule, fmt.Sprintf("%s %s no node of this cluster", rule, c.verb()))
	case rule == "":
		return c.refuse(503, c.cause(), "", "no rule excludes a node, but none can serve: "+enumerate(c.allowed))
	}
	return c.refuse(503, c.cause(), rule, fmt.Sprintf("%s %s only %s", rule, c.verb(), enumerate(c.allowed)))
}

// forceRefusal explains a refusal when the client forced a location. c covers only the nodes in that location.
func (r *request) forceRefusal(c *refusalSummary) *Refusal {
	place := r.Steer.Place
	force := fmt.Sprintf("force = %.80q", place)
	switch {
	case c.members == 0 && !r.rules.regions.Known(place):
		return c.refuse(403, CauseForceUnknown, force, fmt.Sprintf("the client forced %.80q, which is not a region or group of this cluster", place))
	case c.members == 0 && r.rules.anyRegion(r.place, r.rules.mayRun):
		c.nearest = c.besides
		return c.refuse(503, CauseForceEmpty, force, fmt.Sprintf("the client forced %s, where this cluster has no node", place))
	case c.members == 0:
		c.rules = r.rules.formatAll()
		fallthrough
	case len(c.allowed) == 0:
		rule := strings.Join(c.rules, " and ")
		return c.refuse(403, CauseForceDenied, rule, fmt.Sprintf("the client forced %s, where %s %s no node", place, rule, c.verb()))
	}
	c.rules, c.nearest = nil, c.besides
	return c.refuse(503, c.cause(), force, fmt.Sprintf("the client forced %s, where only %s may run it", place, enumerate(c.allowed)))
}

// refusalSummary collects the reasons why each node cannot serve a request.
type refusalSummary struct {
	members   int      // number of unrevoked nodes, within the forced location if there is one
	allowed   []string // allowed nodes and why each is unavailable, nearest first
	tried     bool     // an allowed node was already tried
	idle      bool     // an allowed node is up and untried, but lacks the bundle
	rules     []string // the hard rules that exclude some node
	nearest   *Nearest // the nearest routable node that the rules exclude
	besides   *Nearest // the nearest routable, allowed node outside the forced location
	estimates map[perigee.NodeID]bool
	entry     perigee.NodeID
}

func (r *request) summarize(facts func(perigee.NodeID) Fact) *refusalSummary {
	type neighbour struct {
		*perigee.Peer
		Nearest
	}
	c := &refusalSummary{estimates: map[perigee.NodeID]bool{}, entry: r.Entry}
	var all []neighbour
	for id, p := range r.view.Observed.Nodes {
		f := facts(id)
		c.estimates[id] = !f.Measured
		all = append(all, neighbour{p, Nearest{id, p.Region, r.distance(p, &f)}})
	}
	slices.SortFunc(all, func(a, b neighbour) int {
		return cmp.Or(cmp.Compare(a.RTT, b.RTT), strings.Compare(string(a.Node), string(b.Node)))
	})
	var excluding [exclusions]bool
	for _, n := range all {
		ex := r.rules.excludes(n.NodeClaims)
		switch {
		case r.view.Desired.Revoked[n.ID]:
			continue
		case r.Steer.Mode == SteerForce && !r.inPlace(n.NodeClaims):
			if c.besides == nil && ex == nothing && n.Routable() {
				c.besides = &n.Nearest
			}
			continue
		}
		c.members++
		if ex != nothing {
			excluding[ex] = true
			if c.nearest == nil && n.Routable() {
				c.nearest = &n.Nearest
			}
			continue
		}
		c.allowed = append(c.allowed, fmt.Sprintf("%s (%s)", n.ID, c.unavailableReason(r, n.Peer)))
	}
	for ex, does := range excluding {
		if does {
			c.rules = append(c.rules, r.rules.text(exclusion(ex)))
		}
	}
	return c
}

// unavailableReason returns why an allowed node cannot serve, and updates c.tried and c.idle.
func (c *refusalSummary) unavailableReason(r *request, p *perigee.Peer) string {
	switch {
	case p.State == perigee.NodeLeft:
		return "left"
	case p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect:
		return "down"
	case p.Draining:
		return "draining"
	case r.Tried[p.ID]:
		c.tried = true
		return "refused or unresponsive"
	case r.Rollout.On(r.Function, p) == nil:
		c.idle = true
		return "its rollout is " + r.Rollout.Text()
	}
	c.idle = true
	return "no copy of the bundle"
}

func (c *refusalSummary) cause() Cause {
	switch {
	case c.tried:
		return CauseAllTried
	case c.idle:
		return CauseNoCopy
	}
	return CauseAllowedDown
}

// verb returns "allow" or "allows", depending on the number of rules.
func (c *refusalSummary) verb() string {
	if len(c.rules) > 1 {
		return "allow"
	}
	return "allows"
}

// refuse builds the Refusal and appends the nearest excluded node to its detail.
func (c *refusalSummary) refuse(status int, cause Cause, rule, detail string) *Refusal {
	if n := c.nearest; n != nil {
		pronoun, away := "it excludes", ""
		if len(c.rules) > 1 {
			pronoun = "they exclude"
		}
		switch {
		case n.Node == c.entry:
			away = "which took the request"
		case c.estimates[n.Node]:
			away = "about " + milliseconds(n.RTT) + " away"
		default:
			away = milliseconds(n.RTT) + " away"
		}
		detail += fmt.Sprintf("; the nearest node %s is %s in %s, %s", pronoun, n.Node, n.Region, away)
	}
	return &Refusal{Status: status, Cause: cause, Rule: rule, Nearest: c.nearest, Detail: detail}
}
