package dev

import (
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/placement"
)

// withRequiredRegions adds the built-in regions without which a policy cannot be satisfied.
func withRequiredRegions(regions []string, p *perigee.Policy) []string {
	builtin := perigee.BuiltinRegions()
	regions = slices.Clone(regions)
	require := func(count int, places ...string) { // no places = anywhere
		var candidates []string
		for _, r := range builtin.All() {
			node := perigee.NodeClaims{Region: r.Code}
			_, allowed := placement.Allowed(p, node, builtin)
			switch {
			case !allowed || !isIn(places, node, builtin):
			case slices.Contains(regions, string(r.Code)):
				count--
			default:
				candidates = append(candidates, string(r.Code))
			}
		}
		regions = append(regions, candidates[:min(max(count, 0), len(candidates))]...)
	}
	for _, place := range p.Pin {
		require(1, place)
	}
	for _, place := range slices.Sorted(maps.Keys(p.Warm)) {
		require(p.Warm[place], place)
	}
	for _, rule := range p.Callers {
		require(1, rule.Run...)
	}
	require(1)
	if p.Survive == perigee.SurviveRegion {
		require(placement.BaseReplicas)
	}
	return regions
}

// isIn reports whether a node is in one of the places, or there are none.
func isIn(places []string, node perigee.NodeClaims, regions *perigee.Regions) bool {
	_, ok := placement.Allowed(&perigee.Policy{Pin: places}, node, regions)
	return ok
}

// skipForeignPlacement removes placement rules that only the user's real cluster can satisfy. It removes all of them,
// because the remainder could contradict itself.
func (d *session) skipForeignPlacement(m *perigee.Manifest) {
	var nodes []perigee.NodeClaims
	view := d.cluster.Members()[0].View()
	for _, peer := range view.Observed.Nodes {
		nodes = append(nodes, peer.NodeClaims)
	}
	if place := foreignPlace(&m.Placement, nodes, view.Desired.Regions); place != "" {
		fmt.Fprintf(d.Stderr, "note: the local cluster has no place %q, so %s runs here without its placement rules; `perigee plan` checks them against your cluster\n", place, m.Name)
		m.Placement = bundle.DefaultManifest().Placement
	}
}

// foreignPlace returns an unknown region or group of a policy, or a node or label that it requires in vain, or "".
func foreignPlace(p *perigee.Policy, nodes []perigee.NodeClaims, regions *perigee.Regions) string {
	named := slices.Concat(p.Pin, p.Residency, p.Forbid, p.Prefer, slices.Sorted(maps.Keys(p.Warm)))
	required := append(slices.Collect(slices.Chunk(p.Pin, 1)), p.Residency) // each list needs a node
	for _, rule := range p.Callers {
		named, required = slices.Concat(named, rule.From, rule.Run), append(required, rule.Run)
	}
	for _, place := range named {
		if term, err := perigee.ParseTerm(place); err == nil && term.Place != "" && !regions.Known(place) {
			return place
		}
	}
	for _, places := range required {
		hasNode := slices.ContainsFunc(nodes, func(n perigee.NodeClaims) bool { return isIn(places, n, regions) })
		if len(places) > 0 && !hasNode && !slices.ContainsFunc(places, regions.Known) {
			return places[0]
		}
	}
	return ""
}
