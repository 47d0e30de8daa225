package placement

import (
	"slices"

	"github.com/perigee-edge/perigee"
)

// SortByChosenPlace orders nodes by how well they match the place that a function's policy chooses: by prefer, then by
// near, then by warm. Nodes that match equally keep their order, and those that take no requests come last.
func SortByChosenPlace(fn *perigee.Function, v *perigee.View, ids []perigee.NodeID) {
	policy, regions := fn.Policy(), v.Desired.Regions
	prefer, _, _ := parseTerms(policy.Prefer, nil)
	target := currentNearTarget(fn, v)

	var warmPlaces []string
	for place, replicas := range policy.Warm {
		if replicas > 0 {
			warmPlaces = append(warmPlaces, place)
		}
	}
	warm, _, _ := parseTerms(warmPlaces, nil)

	rank := func(id perigee.NodeID) []int {
		p := v.Observed.Nodes[id]
		if p == nil || !p.Routable() {
			return []int{len(prefer) + 1}
		}
		cold := 0
		if preferListIndex(warm, p.NodeClaims, regions) == len(warm) {
			cold = 1
		}
		return []int{preferListIndex(prefer, p.NodeClaims, regions), latencyBucket(target.rttFrom(p)), cold}
	}
	slices.SortStableFunc(ids, func(a, b perigee.NodeID) int { return slices.Compare(rank(a), rank(b)) })
}
