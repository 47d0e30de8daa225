package dashboard

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
)

// stateQuery lists the storage of a function, or of all functions for "".
func (v *visit) stateQuery(function string) query[admin.State] {
	return query[admin.State]{"buckets", function, v.refreshInterval(), func(ctx context.Context, c Cluster) (admin.State, error) {
		return c.State(ctx, function)
	}}
}

// cellsOf returns the further cells of a function in the order of their numbers.
func cellsOf(s admin.State) []admin.StateCell {
	return slices.SortedFunc(maps.Values(s.Cells), func(a, b admin.StateCell) int { return cmp.Compare(a.Cell, b.Cell) })
}

// drawObjects marks the regions in which stored Durable Objects live.
func (v *visit) drawObjects(m *worldMap, s admin.State) {
	byNode, byRegion := map[perigee.NodeID]int{}, map[perigee.Region]int{}
	for _, k := range s.Objects {
		if k.Role == kv.KeptPrimary {
			byNode[k.Node] += k.Keys
		}
	}
	for _, n := range v.Nodes {
		byRegion[n.Region] += byNode[n.ID]
	}
	for i, mk := range m.Markers {
		m.Markers[i].Objects = byRegion[mk.Code]
		m.HasObjects = m.HasObjects || byRegion[mk.Code] > 0
	}
}
