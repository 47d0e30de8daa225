package worker

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/placement"
)

// The layers of a container travel like its bundle: a peer asks for them in the name of a revision, and gets them if that
// function's hard rules allow it.

const (
	maxLayerDownloads = 4

	// layerLeaseTime is how long the layers of a failed or interrupted deploy wait for the next attempt.
	layerLeaseTime = time.Hour
)

// layerLease keeps a layer until the function is deployed or changed in another way, or the lease expires.
type layerLease struct {
	function string
	head     perigee.Digest // see liveDeployRecordDigest
	layer    perigee.Digest
}

// layerLocks lets one transfer at a time write each layer or upload. It is safe for concurrent use.
type layerLocks struct{ held sync.Map }

func (l *layerLocks) lock(ctx context.Context, d perigee.Digest) (unlock func(), err error) {
	mine := make(chan struct{})
	for {
		other, taken := l.held.LoadOrStore(d, mine)
		if !taken {
			return func() { l.held.Delete(d); close(mine) }, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// UseRevision protects a revision's bundle and layers from garbage collection until release is called.
func (r *Replicator) UseRevision(rev *perigee.Revision) (release func()) {
	releases := []func(){r.Use(rev.Bundle)}
	for _, l := range rev.Manifest.Layers() {
		releases = append(releases, r.Use(l.Digest))
	}
	return func() {
		for _, release := range releases {
			release()
		}
		if rev.Manifest.Container != nil { // the hard rules may have changed during a long transfer
			r.mu.Lock()
			defer r.mu.Unlock()
			r.needsBundleGC = true
		}
	}
}

// checkNodeSupportsRuntime returns an error if a revision needs a process that this node cannot run.
func (r *Replicator) checkNodeSupportsRuntime(rev *perigee.Revision) error {
	if r.v8.runsOnlyObjects(&rev.Manifest) {
		return nil
	}

	self := r.cfg.Self().ID
	if why, ok := placement.CanRun(&rev.Manifest, r.cfg.Gossip.View().Observed.Nodes[self]); !ok {
		return fmt.Errorf("%s cannot run %s: %s", self, rev.Manifest.Name, why)
	}
	return nil
}

// holdForPeers advertises a stored container that this node cannot run, for example after a restore. It may be the only copy.
func (r *Replicator) holdForPeers(rev *perigee.Revision) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lookup(rev.ID) == nil {
		r.revisions.set(rev.ID, &localRevision{rev: rev, replicaState: perigee.Held})
	}
}

// fetchLayers downloads the missing layers of a revision, and checks that the function may use every one.
func (r *Replicator) fetchLayers(ctx context.Context, rev *perigee.Revision, from perigee.NodeID) error {
	layers := rev.Manifest.Layers()
	for i, l := range layers {
		err := r.cfg.Store.CheckLayer(rev.Manifest.Name, l)
		if errors.Is(err, bundle.ErrNotFound) || errors.Is(err, bundle.ErrCorrupt) {
			err = r.fetchLayer(ctx, rev, l, from)
		}
		if err != nil {
			return fmt.Errorf("fetch layer %d of %d of %s %s: %w", i+1, len(layers), rev.Manifest.Name, rev.ID, err)
		}
	}
	return nil
}

// fetchLayer has no deadline, because a download fails by itself when it stalls.
func (r *Replicator) fetchLayer(ctx context.Context, rev *perigee.Revision, l perigee.Layer, from perigee.NodeID) error {
	view := r.cfg.Gossip.View()
	if rule, ok := placement.Allowed(currentPlacementPolicy(view, rev), r.cfg.Self(), view.Desired.Regions); !ok {
		return fmt.Errorf("node %s may not hold it: %s", r.cfg.Self().ID, rule)
	}
	if err := r.roomForLayers(&rev.Manifest); err != nil {
		return err
	}
	unlock, err := r.layerLocks.lock(ctx, l.Digest)
	if err != nil {
		return err
	}
	defer unlock()
	if !r.cfg.Store.Layers.Has(l.Digest) {
		if err := r.layerDownloads.Acquire(ctx, 1); err != nil {
			return err
		}
		defer r.layerDownloads.Release(1)
		err := r.fetchSlices(ctx, rev, &l, from)
		r.cfg.Metrics.countDownload(err)
		if err != nil {
			return err
		}
	}
	return r.cfg.Store.CheckLayer(rev.Manifest.Name, l)
}

// roomForLayers is roomForBundle for the missing layers of a manifest.
func (r *Replicator) roomForLayers(m *perigee.Manifest) error {
	var need, largest perigee.Bytes
	for _, l := range r.cfg.Store.MissingLayers(m) {
		need, largest = need+l.Size, max(largest, l.Size)
		if own := m.Container.ImageFor(runtime.GOARCH); own != nil && slices.Contains(own.Layers, l) {
			need += l.Unpacked
		}
	}
	if need == 0 {
		return nil
	}
	need += largest // a layer exists twice while its slices are put in order

	r.makeRoom(need)
	if free := perigee.Bytes(r.cfg.Disk.Room()); free < need {
		return fmt.Errorf("%w on %s: the image needs %s to be stored and unpacked, and %s is free in data_dir beyond disk_reserve: %s",
			errNoDiskSpace, r.cfg.Self().ID, roundSize(need), roundSize(free), diskFullAdvice)
	}
	return r.roomForBundle(0)
}

// keepImagesForRollback makes a former replica keep the earlier containers that no planned replica has. After a change
// to WebAssembly or to another architecture, the new replicas may be unable to take them.
func (r *Replicator) keepImagesForRollback(view *perigee.View, fn *perigee.Function, plan placement.Plan, targets map[perigee.RevisionID]desiredRevisionState, now time.Time) {
	for _, rev := range fn.Kept {
		has := func(id perigee.NodeID) bool {
			p := view.Observed.Nodes[id]
			return p != nil && p.Revisions[rev.ID] >= perigee.Held
		}
		if rev.Manifest.Container == nil || targets[rev.ID].keepBundle || slices.ContainsFunc(plan.Replicas, has) {
			continue
		}
		if !r.placementAllows(view, rev) || !r.cfg.Store.HasRevision(rev) {
			continue
		}
		targets[rev.ID] = desiredRevisionState{replicaState: perigee.Held, keepBundle: true, rollbackOnly: true}
		if r.replicaState(rev.ID) == perigee.Absent {
			r.replicateInBackground(rev, perigee.Held, now)
		}
	}
}

// leaseLayersLocked keeps the layers of a revision that is not recorded yet. The caller holds mu.
func (r *Replicator) leaseLayersLocked(m *perigee.Manifest) {
	head := liveDeployRecordDigest(r.cfg.Gossip.View(), m.Name)
	for _, l := range m.Layers() {
		r.layerLeases[layerLease{m.Name, head, l.Digest}] = time.Now().Add(layerLeaseTime)
	}
}

// expireLayerLeasesLocked also ends all leases if the disk is full. The caller holds mu.
func (r *Replicator) expireLayerLeasesLocked(now time.Time) {
	view := r.cfg.Gossip.View() // a round's View may be older than a lease
	for lease, end := range r.layerLeases {
		if now.After(end) || liveDeployRecordDigest(view, lease.function) != lease.head || r.cfg.Disk.Full() != nil {
			delete(r.layerLeases, lease)
			r.needsBundleGC = true
		}
	}
}

// endAbandonedLeases ends the leases that no upload has renewed for a while, and reports whether there were any.
func (r *Replicator) endAbandonedLeases() (found bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for lease, end := range r.layerLeases {
		if time.Until(end) < layerLeaseTime-abandonedAfter {
			delete(r.layerLeases, lease)
			found = true
		}
	}
	if found {
		r.needsBundleGC = true
		r.requestRound()
	}
	return found
}
