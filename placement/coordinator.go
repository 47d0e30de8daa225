package placement

import (
	"slices"

	"github.com/perigee-edge/perigee"
)

// advertisedReplicas returns each function's on-demand replicas, as advertised in node status. If several nodes
// advertise a list, the routable node with the highest rendezvous score wins. A dead node's list applies until another
// node takes over.
func advertisedReplicas(members []indexedNode) map[string][]perigee.Optional {
	type claim struct {
		by   *indexedNode
		list []perigee.Optional
	}
	best := map[string]claim{}
	for i := range members {
		m := &members[i]
		if m.revoked {
			continue
		}
		for name, list := range m.Optional {
			if c, ok := best[name]; !ok || m.outranksAsCoordinator(c.by, hashName(name)) {
				best[name] = claim{m, list}
			}
		}
	}
	out := make(map[string][]perigee.Optional, len(best))
	for name, c := range best {
		if len(c.list) > 0 {
			out[name] = c.list
		}
	}
	return out
}

// outranksAsCoordinator reports whether m has priority over other as the function's scaling coordinator.
func (m *indexedNode) outranksAsCoordinator(other *indexedNode, function uint64) bool {
	if m.routable != other.routable {
		return m.routable
	}
	a, b := rendezvousScore(function, m.idHash), rendezvousScore(function, other.idHash)
	return a > b || (a == b && m.ID < other.ID)
}

// scalingCoordinator returns the node that chooses a function's on-demand replicas, or nil if no node is routable.
func (pl *Planner) scalingCoordinator(function uint64) (best *indexedNode) {
	for i := range pl.allNodes {
		m := &pl.allNodes[i]
		inService := m.routable && !m.revoked
		if inService && (best == nil || m.outranksAsCoordinator(best, function)) {
			best = m
		}
	}
	return best
}

// diffOnDemandReplicas returns the functions whose on-demand replicas changed. differ is also true if only a gain
// changed.
func (pl *Planner) diffOnDemandReplicas(next *Planner) (others map[string]bool, differ bool) {
	others = map[string]bool{}
	compare := func(name string, a, b []perigee.Optional) {
		differ = differ || !slices.Equal(a, b)
		if !slices.EqualFunc(a, b, func(a, b perigee.Optional) bool { return a.Node == b.Node }) {
			others[name] = true
		}
	}
	for name, list := range pl.onDemandReplicas {
		compare(name, list, next.onDemandReplicas[name])
	}
	for name, list := range next.onDemandReplicas {
		compare(name, pl.onDemandReplicas[name], list)
	}
	return others, differ
}
