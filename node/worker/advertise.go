package worker

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
)

// publishStatus publishes the local revisions and their canary states to the cluster.
func (r *Replicator) publishStatus() {
	r.mu.Lock() // keeps concurrent updates in order
	defer r.mu.Unlock()
	warmth := map[perigee.RevisionID]perigee.Warmth{}
	stopped := r.containers.Stopped() // an entry takes less room than two revisions
	for id, h := range r.revisions.all() {
		warmth[id] = h.replicaState
		if h.isServerStandby() {
			stopped[id] = serverStartMillis
		}
	}
	r.passes.forget(r.cfg.Gossip.View(), warmth)
	r.unadvertisedRevisionCount = len(warmth) + len(r.passes) + 2*len(stopped) - gossip.MaxRevisions
	for _, id := range r.rollbackRevisionsLocked(r.unadvertisedRevisionCount) {
		delete(warmth, id)
	}
	canaries, splits := r.passes.addTo(r.cfg.Canaries.publishedStates()), r.splitMeter.reports()
	r.cfg.Gossip.SetRow(func(row *perigee.Row) {
		row.Revisions, row.Canaries, row.Splits, row.Stopped = warmth, canaries, splits, stopped
	})
}

// rollbackRevisionsLocked returns a limited number of the revisions kept for rollbacks, oldest first. The caller holds
// mu.
func (r *Replicator) rollbackRevisionsLocked(limit int) []perigee.RevisionID {
	if limit <= 0 {
		return nil
	}
	var spares []*perigee.Revision
	for _, h := range r.revisions.all() {
		if h.rollbackOnly && h.replicaState == perigee.Held {
			spares = append(spares, h.rev)
		}
	}
	slices.SortFunc(spares, func(a, b *perigee.Revision) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	var ids []perigee.RevisionID
	for _, rev := range spares[:min(limit, len(spares))] {
		ids = append(ids, rev.ID)
	}
	return ids
}

// RowWorry returns a warning if this node has more revisions than it can advertise.
func (r *Replicator) RowWorry() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unadvertisedRevisionCount <= 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s has %d revisions more than the %d that it can advertise, so other nodes cannot "+
		"find the oldest ones here for a rollback: remove unused functions (perigee rm), or add nodes",
		r.cfg.Self().ID, r.unadvertisedRevisionCount, gossip.MaxRevisions)}
}
