package monitor

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/ops/diagnosis"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/state"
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
		need := admin.RestoreNeed{Function: fn.Name}
		need.Lost, need.Node = survey.Lost(fn.Name)
		fixedNode := need.Node != ""
		need.State = need.Lost || len(v.Desired.Homes[fn.Name]) == 0
		for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
			if r.BundleAvailable(v, rev) {
				continue
			}
			if need.Bundles = append(need.Bundles, rev.Bundle); rev == fn.Live {
				need.Pending = []string{"code"}
			}
			if !rev.Manifest.Engine.IsZero() {
				need.Engines = append(need.Engines, rev.Manifest.Engine)
			}
			for _, l := range rev.Manifest.Layers() {
				need.Engines = append(need.Engines, l.Digest)
			}
		}
		if need.Lost && fn.Live.Manifest.KeepsState() || state.AwaitsRestore(v, fn.Name) {
			need.Pending = append(need.Pending, "state")
		}
		if !need.State && len(need.Bundles) == 0 {
			continue
		}
		for _, id := range plans.Plan(fn).Holders { // other nodes would delete the bundles of rollback targets
			if p := v.Observed.Nodes[id]; p != nil && p.Routable() && !fixedNode && (need.Node == "" || id == r.Claims().ID) {
				need.Node = id
			}
		}
		needs = append(needs, need)
	}
	return needs
}

// BundleAvailable reports whether a running node can supply a revision's bundle.
func (r *Restores) BundleAvailable(v *perigee.View, rev *perigee.Revision) bool {
	for _, p := range v.Observed.Nodes {
		if p.Revisions[rev.ID] >= perigee.Held && control.Askable(p) == nil {
			return true
		}
	}
	return r.HasBundle(rev) && state.Allows(v, rev.Manifest.Name, r.Claims()) == nil // a stored bundle may belong to another function, so check the placement too
}
