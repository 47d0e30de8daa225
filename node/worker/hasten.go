package worker

import (
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// After a restart, a node advertises a revision only when it has loaded it again. Until then no gateway can route to it, so a
// waiting request has to move it ahead of the idle functions.

const (
	// manyFunctions is the number from which loading all functions would slow down those in use.
	manyFunctions = 100
	// idleLoadDelay is then the head start of the functions in use. It covers the election of their primaries.
	idleLoadDelay = 3 * time.Second
	// peerLoadTime is how long peers that have started together with this node may take to load that many.
	peerLoadTime = time.Minute
)

// postponeIdleLoads is called at the start. The new process of an upgrade serves nothing until it has loaded all functions.
func (r *Replicator) postponeIdleLoads() {
	if len(r.cfg.Gossip.View().Desired.Functions) >= manyFunctions && !r.cfg.Groups.Upgrading() {
		r.backgroundLoads.holdIdle(true)
		time.AfterFunc(idleLoadDelay, func() { r.backgroundLoads.holdIdle(false) })
	}
}

// Hasten asks a function's replicas to load it next. It reports whether one is likely to advertise it soon, and does not block.
func (r *Replicator) Hasten(view *perigee.View, fn *perigee.Function) bool {
	for _, node := range r.cfg.Plans.At(view).Plan(fn).Replicas {
		if node != r.cfg.Self().ID {
			r.remind(node, "/hasten-load/"+fn.Name)
		}
	}

	if r.hastenHere(fn.Name) || r.peersMayBeLoading(view) {
		return true
	}
	self := view.Observed.Nodes[r.cfg.Self().ID]
	return self != nil && self.Revisions[fn.Live.ID] == perigee.Absent && r.replicaState(fn.Live.ID) > perigee.Absent
}

func (r *Replicator) peersMayBeLoading(view *perigee.View) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(view.Desired.Functions) >= manyFunctions && time.Since(r.startedAt) < peerLoadTime
}

// ServeHasten is a peer's part of Hasten.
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
	return slices.ContainsFunc(loading, r.cfg.Store.HasRevision)
}
