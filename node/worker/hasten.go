package worker

import (
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
)

// After a restart, a node advertises a revision only when it has loaded it again. Until then no gateway can route to it, so a
// waiting request has to move it ahead of the idle functions.

// Hasten asks a function's replicas to load it next. It reports whether this node is about to advertise it, and does not block.
func (r *Replicator) Hasten(view *perigee.View, fn *perigee.Function) bool {
	for _, node := range r.plans.At(view).Plan(fn).Holders {
		if node != r.self().ID {
			r.remind(node, "/hasten-load/"+fn.Name)
		}
	}

	if r.hastenHere(fn.Name) {
		return true
	}
	self := view.Observed.Nodes[r.self().ID]
	return self != nil && self.Revisions[fn.Live.ID] == perigee.Absent && r.replicaState(fn.Live.ID) > perigee.Absent
}

// ServeHasten is a peer's part of Hasten. Earlier releases lack the route.
//
//	POST /hasten-load/{function}
func (r *Replicator) ServeHasten(_ http.ResponseWriter, req *http.Request) {
	r.hastenHere(req.PathValue("function"))
}

// hastenHere only changes the order of the loads that reconcile has started. It reports whether one needs no download.
func (r *Replicator) hastenHere(function string) (isLoading bool) {
	r.mu.Lock()
	var loading []*perigee.Revision
	for load := range r.runningLoads {
		if load.rev.Manifest.Name == function && r.backoffs[load.rev.ID].err == nil {
			loading = append(loading, load.rev)
		}
	}
	r.mu.Unlock()

	r.backgroundLoads.moveToFront(function)
	r.containerLoads[r.backgroundLoads].moveToFront(function)
	return slices.ContainsFunc(loading, r.store.HasRevision)
}
