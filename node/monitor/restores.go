package monitor

import (
	"cmp"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/storage/group"
)

// Restores finds the code and state that the cluster lacks and a backup could supply.
type Restores struct {
	Claims    func() perigee.NodeClaims // of this node
	Plans     *worker.Plans
	HasBundle func(*perigee.Revision) bool // on this node
}

// Pending lists the functions for which the cluster would accept data from a backup.
func (r *Restores) Pending(v *perigee.View) []admin.RestoreNeed {
	return r.PendingWith(&diagnosis.StateSurvey{View: v})
}

// PendingWith also uses the nodes' reports, which can reveal a surviving replica or a damaged only copy.
func (r *Restores) PendingWith(survey *diagnosis.StateSurvey) []admin.RestoreNeed {
	v := survey.View
	needs, plans := []admin.RestoreNeed{}, r.Plans.At(v)
	for _, fn := range v.Desired.ByName() {
		needs = append(needs, r.pendingCells(survey, fn.Name)...)
		need := admin.RestoreNeed{Function: fn.Name}
		need.Lost, need.Node = survey.Lost(fn.Name)
		fixedNode := need.Node != ""
		need.State = need.Lost || len(v.Desired.Primaries[fn.Name]) == 0
		for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
			if r.BundleAvailable(v, rev) {
				continue
			}
			need.Bundles = append(need.Bundles, rev.Bundle)
			if rev == fn.Live {
				need.Pending = []string{"code"}
			}
			if !rev.Manifest.Engine.IsZero() {
				need.Engines = append(need.Engines, rev.Manifest.Engine)
			}
			for _, l := range rev.Manifest.Layers() {
				need.Engines = append(need.Engines, l.Digest)
			}
		}
		if (need.Lost && fn.Live.Manifest.KeepsState()) || group.AwaitsRestore(v, fn.Name) {
			need.Pending = append(need.Pending, "state")
		}
		if !need.State && len(need.Bundles) == 0 {
			continue
		}
		for _, id := range plans.Plan(fn).Replicas { // other nodes would delete the bundles of rollback targets
			if p := v.Observed.Nodes[id]; p != nil && p.Routable() && !fixedNode && (need.Node == "" || id == r.Claims().ID) {
				need.Node = id
			}
		}
		needs = append(needs, need)
	}
	return needs
}

// pendingCells lists the further cells of a function that have no data.
func (r *Restores) pendingCells(survey *diagnosis.StateSurvey, function string) (needs []admin.RestoreNeed) {
	v, cells := survey.View, group.Cells(survey.View, function)
	for _, c := range cells[min(1, len(cells)):] {
		need := admin.RestoreNeed{Function: c.Key.String(), State: true, Pending: []string{"state"}}
		need.Lost, need.Node = survey.Lost(need.Function)
		if !need.Lost && !c.AwaitsRestore(v) {
			continue
		}
		// If the cell has been in service, its function was replaced since, and only the operator knows the matching backup.
		need.Lost = len(v.Desired.CellPrimaries[perigee.CellKey(c.Key)]) > 0
		need.Node = cmp.Or(need.Node, r.nodeForCell(v, c))
		need.Cells = group.RetiredCells(v, function) // their objects have moved to the others
		for _, other := range cells {
			need.Cells = append(need.Cells, other.Key.Cell)
		}
		needs = append(needs, need)
	}
	return needs
}

// nodeForCell prefers this node, which the sender is known to reach. The cell then moves to its anchor by itself.
func (r *Restores) nodeForCell(v *perigee.View, c group.Cell) perigee.NodeID {
	for _, id := range append([]perigee.NodeID{r.Claims().ID, c.Anchor}, slices.Sorted(maps.Keys(v.Observed.Nodes))...) {
		p := v.Observed.Nodes[id]
		if p == nil || !p.Routable() || v.Desired.Revoked[id] {
			continue
		}
		if _, ok := c.MayStore(v, p.NodeClaims); ok {
			return id
		}
	}
	return ""
}

// BundleAvailable reports whether a running node can supply a revision's bundle.
func (r *Restores) BundleAvailable(v *perigee.View, rev *perigee.Revision) bool {
	for _, p := range v.Observed.Nodes {
		if p.Revisions[rev.ID] >= perigee.Held && peercall.Askable(p) == nil {
			return true
		}
	}
	return r.HasBundle(rev) && group.KeyNamed(rev.Manifest.Name).Allows(v, r.Claims()) == nil // a stored bundle may belong to another function, so check the placement too
}
