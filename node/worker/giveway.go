package worker

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// advancePause is how long a node loads no advance replicas after they have given way. The transfer that needs their space
// may take that long to use it.
const advancePause = 10 * time.Minute

// OnRefusal sets the function that GiveWay calls.
func (d *Disk) OnRefusal(giveWay func(missing int64)) { d.giveWay = giveWay }

// GiveWay deletes optional copies for a transfer that lacks some bytes, and would otherwise be refused.
func (d *Disk) GiveWay(missing int64) {
	if d.giveWay != nil && missing > 0 {
		d.giveWay(missing)
	}
}

// AdvanceBytes returns the size of the bundles that DropAdvanceReplicas could delete.
func (r *Replicator) AdvanceBytes() (bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, h := range r.idleAdvanceReplicasLocked() {
		bytes += int64(h.rev.Size)
	}
	return bytes
}

// PauseAdvanceReplicas keeps this node from loading any for a while.
func (r *Replicator) PauseAdvanceReplicas() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.advancePausedUntil = time.Now().Add(advancePause)
}

// DropAdvanceReplicas deletes advance replicas with their compiled code, the least recently requested first, until it has
// freed some bytes. It returns the bytes that it has freed.
func (r *Replicator) DropAdvanceReplicas(bytes int64) (freed int64) {
	r.mu.Lock()
	var dropped []*perigee.Revision
	for _, h := range r.idleAdvanceReplicasLocked() {
		if freed >= bytes {
			break
		}
		if h.replicaState != perigee.Absent {
			r.dropLocked(h.rev.ID, h)
		}
		dropped = append(dropped, h.rev)
		freed += int64(h.rev.Size)
	}
	r.deleteBundlesLocked(dropped)
	r.mu.Unlock()

	r.publishStatus()
	r.requestRound()
	return freed + int64(r.freeCode(perigee.Bytes(bytes-freed), true))
}

// idleAdvanceReplicasLocked returns the revisions that are here only as advance replicas, and that nothing is using.
func (r *Replicator) idleAdvanceReplicasLocked() (list []*localRevision) {
	for _, rev := range r.onlyInAdvance {
		id := rev.ID
		if r.pendingDeploys[id].fn != nil || r.leases.isLeased(id) || r.loadWaiters[id] > 0 {
			continue
		}

		h := r.lookup(id)
		switch {
		case h != nil && r.loadOf(id, h).InFlight == 0:
			list = append(list, h)
		case h == nil && !r.replicationInProgress[id] && r.cfg.Store.Has(rev.Bundle): // it is left from before a restart
			list = append(list, &localRevision{rev: rev, replicaState: perigee.Absent})
		}
	}

	slices.SortFunc(list, func(a, b *localRevision) int {
		return cmp.Or(cmp.Compare(a.lastRequestUnixNanos.Load(), b.lastRequestUnixNanos.Load()), cmp.Compare(b.rev.Size, a.rev.Size))
	})
	return list
}

// deleteBundlesLocked deletes the bundles of dropped revisions ahead of the next garbage collection, unless another
// revision shares them.
func (r *Replicator) deleteBundlesLocked(dropped []*perigee.Revision) {
	shared := map[perigee.Digest]bool{}
	for _, h := range r.revisions.all() {
		shared[h.rev.Bundle] = true
	}
	for _, deploy := range r.pendingDeploys {
		shared[deploy.fn.Live.Bundle] = true
	}

	for _, rev := range dropped {
		if shared[rev.Bundle] || r.bundleRefCounts[rev.Bundle] > 0 {
			continue
		}
		if err := r.cfg.Store.Delete(rev.Bundle); err != nil {
			r.log.Warn("failed to delete a bundle", "digest", rev.Bundle, "err", err)
		}
	}
}
