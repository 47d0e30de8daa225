package placement

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Anchors returns where each of p.Routes would run if the function's own state were equally near to all nodes, by entry
// region. It has entries only for the routes that use that state and also follow other data, and is nil if there are none.
//
// Such a route cannot follow the primary without leaving its other data, so it needs the state at its anchor and not at
// its clients. An anchor does not depend on the primary, so the two never chase each other. Nor does it move
// because a node is blocked.
func (p *Profile) Anchors(fn *perigee.Function, v *perigee.View) (anchors []map[perigee.Region]perigee.Region) {
	if !fn.Live.Manifest.KeepsState() {
		return nil
	}
	m, rules := newDistanceModel(p.asIfUnblocked(fn, v), fn, v), compileHardRules(fn.Policy(), v.Desired.Regions, nil)
	nodes := slices.DeleteFunc(v.Observed.ByID(), func(n *perigee.Peer) bool {
		return !n.Routable() || v.Desired.Revoked[n.ID] || rules.excludingRuleFor(fn, n) != notExcluded
	})
	for i, r := range p.Routes {
		r.Trips = slices.DeleteFunc(slices.Clone(r.Trips), func(t RoundTrips) bool { return t.isToPrimary() || t.isOnlyToObjects() || t.isQuorum() })
		if len(r.Trips) == len(p.Routes[i].Trips) {
			continue
		}
		cost := m.costOf(&r)
		if !cost.FollowsData() {
			continue
		}
		if anchors == nil {
			anchors = make([]map[perigee.Region]perigee.Region, len(p.Routes))
		}
		anchors[i] = map[perigee.Region]perigee.Region{}
		for from := range r.Rates {
			outranked, best := outrankedNodes(fn, from, false, v), time.Duration(-1)
			for _, n := range nodes {
				if d := m.rtts.between(from, n.Region) + cost.On(n.ID); !outranked[n.ID] && (best < 0 || d < best) {
					anchors[i][from], best = n.Region, d
				}
			}
		}
	}
	return anchors
}
