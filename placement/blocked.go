package placement

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// A node is blocked from a host if it cannot connect while other nodes can, usually because of a firewall. Routes that call
// the host rank that node last. They never exclude it, and their function's primary does not move because of it.
// Repeating a failed request elsewhere could repeat its effects, and relaying its connection would bypass the firewall.

// blockedFor returns the nodes that are blocked from one of a route's destinations, or nil.
func (p *Profile) blockedFor(r *RouteProfile) (nodes map[perigee.NodeID]bool) {
	for to, blocked := range p.Blocked {
		if !slices.ContainsFunc(r.Trips, func(t RoundTrips) bool { return slices.Contains(t.To, to) }) {
			continue
		}
		if nodes == nil {
			nodes = map[perigee.NodeID]bool{}
		}
		for _, id := range blocked {
			nodes[id] = true
		}
	}
	return nodes
}

// AvoidingAllBlocked returns a cost that avoids each node that one of the routes avoids, or nil if there is none. It is for a
// gateway that has only an anonymous profile, and so cannot tell the routes apart.
func (p *Profile) AvoidingAllBlocked() *RouteCost {
	all := map[perigee.NodeID]bool{}
	for i := range p.Routes {
		maps.Copy(all, p.blockedFor(&p.Routes[i]))
	}
	if len(all) == 0 {
		return nil
	}
	return &RouteCost{blocked: all}
}

// Avoids reports whether a node is blocked from a host that the route calls, for Fact.Blocked.
func (c *RouteCost) Avoids(id perigee.NodeID) bool { return c != nil && c.blocked[id] }

// AvoidsAny reports whether Avoids is true for some node.
func (c *RouteCost) AvoidsAny() bool { return c != nil && len(c.blocked) > 0 }

// AvoidingLike returns a cost like c that avoids the same nodes as other, which may be nil.
func (c *RouteCost) AvoidingLike(other *RouteCost) *RouteCost {
	if !other.AvoidsAny() {
		return c
	}
	out := *c
	out.blocked = other.blocked
	return &out
}

// RegionIfUnblocked returns where the prefer setting of fn would run a request from entry that runs on the given node, if the
// route avoided no node.
func (c *RouteCost) RegionIfUnblocked(fn *perigee.Function, v *perigee.View, entry perigee.Region, runsOn perigee.NodeClaims) perigee.Region {
	if !c.AvoidsAny() {
		return runsOn.Region
	}

	prefer, _, _ := parseTerms(fn.Policy().Prefer, nil)
	regions := v.Desired.Regions
	nodes := []perigee.NodeClaims{runsOn}
	for _, id := range slices.Sorted(maps.Keys(c.blocked)) {
		if n := v.Observed.Nodes[id]; n != nil && n.Routable() {
			nodes = append(nodes, n.NodeClaims)
		}
	}
	return slices.MinFunc(nodes, func(a, b perigee.NodeClaims) int {
		return cmp.Or(
			cmp.Compare(preferListIndex(prefer, a, regions), preferListIndex(prefer, b, regions)),
			cmp.Compare(estimateRTT(regions, entry, a.Region), estimateRTT(regions, entry, b.Region)),
		)
	}).Region
}

// asIfUnblocked returns a profile in which each blocked node is as near to its host as the other nodes' distances allow.
func (p *Profile) asIfUnblocked(fn *perigee.Function, v *perigee.View) *Profile {
	if len(p.Blocked) == 0 {
		return p
	}

	out := *p
	out.Blocked = nil
	out.Distances = map[string]map[perigee.NodeID]time.Duration{}
	for to, distances := range p.Distances {
		out.Distances[to] = maps.Clone(distances)
		for _, id := range p.Blocked[to] {
			delete(out.Distances[to], id)
		}
	}

	m := newDistanceModel(&out, fn, v)
	for to, blocked := range p.Blocked {
		for _, id := range blocked {
			if n := v.Observed.Nodes[id]; n != nil && out.Distances[to] != nil {
				out.Distances[to][id], _ = m.distance(to, n)
			}
		}
	}
	return &out
}
