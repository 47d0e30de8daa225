package edgeproxy

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/placement"
)

// keepSocketInRegion puts a node of this region first among the candidates for the handshake of a function that places its
// Durable Objects. A socket passes through the node of its handshake for life, which outweighs a cold start or a download.
// The exception is a socket that has to go to the primary anyway. It reports whether the first candidate is final.
func (v *requestState) keepSocketInRegion(candidates []placement.Candidate, demand placement.Demand, now time.Time) ([]placement.Candidate, bool) {
	isFirstHandshake := v.upgrade != nil && v.attempts == 0
	if !isFirstHandshake || demand.Steer.Mode != placement.SteerNone || !v.fn.Live.Manifest.PlacesObjects() {
		return candidates, false
	}
	policy := v.fn.Policy()
	if len(policy.Prefer) > 0 || (policy.Near != "" && policy.Near != perigee.NearClient) {
		return candidates, false
	}
	if candidates[0].Region == v.proxy.cfg.Region || v.socketEndsAt(candidates[0].Node) {
		return candidates, true
	}

	demand.Steer = placement.Steer{Mode: placement.SteerForce, Place: string(v.proxy.cfg.Region)}
	for _, c := range placement.Route(demand, v.view, func(id perigee.NodeID) placement.Fact { return v.nodeStats(id, now) }, now, 0).Candidates {
		stats := v.nodeStats(c.Node, now)
		unavailable := stats.Failing || stats.EjectedUntil.After(now) || c.Score.Wait > 0
		if unavailable || (policy.Max > 0 && !v.hasBundle(c.Node)) {
			continue
		}

		switch {
		case !v.hasBundle(c.Node):
			c.Reason = placement.ReasonColdFetch
		case !c.Warm:
			c.Reason = placement.ReasonColdNearest
		case c.Node == v.proxy.cfg.Self:
			c.Reason = placement.ReasonLocalWarm
		default:
			c.Reason = placement.ReasonNearestWarm
		}

		candidates[0].Reason = placement.ReasonNext
		others := slices.DeleteFunc(candidates, func(other placement.Candidate) bool { return other.Node == c.Node })
		return slices.Insert(others, 0, c), true
	}
	return candidates, false
}

// socketEndsAt reports whether a node is the primary, and will have the object of the handshake. That requires that all
// objects are there, and that a new one would start there. An object that leaves later closes its sockets.
func (v *requestState) socketEndsAt(id perigee.NodeID) bool {
	claims, primary := v.view.Desired.Homes[v.fn.Name], v.view.Observed.Nodes[id]
	hasAllObjects := len(claims) > 0 && claims[0].Node == id && len(claims[0].Cells.Ready()) == 0
	if !hasAllObjects || primary == nil {
		return false
	}
	if !v.routeCost.FollowsOwnObjects() || !defaults.ObjectsStartInDirectory.AppliesTo(&v.fn.Live.Manifest) {
		return false
	}

	way := placement.Away(v.view, v.proxy.cfg.Region, primary)
	for _, n := range v.view.Observed.Nodes {
		if placement.Away(v.view, v.proxy.cfg.Region, n)+defaults.NearbyVoter < way && hasNearbyNode(v.view, n) {
			return false
		}
	}
	return true
}

func hasNearbyNode(view *perigee.View, n *perigee.Peer) bool {
	for _, other := range view.Observed.Nodes {
		if other.ID != n.ID && placement.Away(view, n.Region, other) <= defaults.NearbyVoter {
			return true
		}
	}
	return false
}
