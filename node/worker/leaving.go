package worker

import (
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// admissionLag covers a request that was admitted under the earlier rules, but has not reached its executor yet.
const admissionLag = time.Second

// isFinishing reports whether a revision stays for now although a new hard rule excludes this node. Its requests can use
// the function's state only while the node advertises it.
func (r *Replicator) isFinishing(view *perigee.View, h *localRevision, now time.Time) bool {
	m := &h.rev.Manifest
	if h.replicaState != perigee.Warm || !placement.RecentlyAllowed(view, m.Name, r.cfg.Self(), now) || r.placementAllows(view, h.rev) {
		return false
	}

	hasRequests := r.loadOf(h.rev.ID, h).InFlight > 0 || h.idleTime(now) < admissionLag
	return hasRequests || (m.RunsAtPrimary() && r.cfg.Groups.HasExcludedReplica(view, m.Name))
}

// IsLeaving reports whether this node still has code or state of a function whose hard rules exclude it.
func (r *Replicator) IsLeaving(view *perigee.View, function string) bool {
	for _, h := range r.revisions.all() {
		if h.rev.Manifest.Name == function && !r.placementAllows(view, h.rev) {
			r.requestRound() // a command is waiting
			return true
		}
	}
	return r.cfg.Groups.HasExcludedReplica(view, function)
}
