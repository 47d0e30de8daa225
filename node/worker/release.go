package worker

import (
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// unloadGracePeriod is how long an unneeded revision is kept, because gateways with a stale View may still send requests
	// for it.
	unloadGracePeriod = 10 * time.Second

	// onDemandRevisionRetention is how long a node keeps a revision that it downloaded only because no replica could serve a request.
	onDemandRevisionRetention = time.Minute

	// pendingBundleRetention is how long the bundle of an unfinished deploy is kept.
	pendingBundleRetention = DeployTime

	maxPendingDeploys = 64 // deploys in progress whose bundles one node accepts

	fullBundleGCInterval = 10 * time.Minute // interval between unconditional garbage collections of bundles

	// bundleGCStartupPeriods is for how many grace periods after startup the bundles that this node may store are safe from
	// deletion, because the peers' replicas are not known yet.
	bundleGCStartupPeriods = 6
)

// pendingDeploy is a deploy whose bundle has arrived before its records.
type pendingDeploy struct {
	fn                   *perigee.Function
	previousDeployRecord perigee.Digest // the signed record that selected the live revision when the bundle arrived; zero = none
	expiresAt            time.Time
}

// Expect registers a pending deploy, whose bundle arrives before its records.
func (r *Replicator) Expect(fn *perigee.Function) error {
	id := fn.Live.ID
	r.mu.Lock()
	defer r.mu.Unlock()
	before := liveDeployRecordDigest(r.cfg.Gossip.View(), fn.Name)
	if first, again := r.pendingDeploys[id]; again {
		before = first.previousDeployRecord
	} else if len(r.pendingDeploys) >= maxPendingDeploys {
		return fmt.Errorf("%d deploys are in progress on %s, the limit is %d: try again in a few minutes", len(r.pendingDeploys), r.cfg.Self().ID, maxPendingDeploys)
	}
	r.pendingDeploys[id] = pendingDeploy{fn, before, time.Now().Add(pendingBundleRetention)}
	r.leaseLayersLocked(&fn.Live.Manifest)
	return nil
}

// Abandon cancels a pending deploy registered by Expect.
func (r *Replicator) Abandon(id perigee.RevisionID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pendingDeploys, id)
	r.needsBundleGC = true
}

// functionOfPendingDeploy returns the function of a pending deploy, or nil.
func (r *Replicator) functionOfPendingDeploy(id perigee.RevisionID) *perigee.Function {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pendingDeploys[id].fn
}

func (r *Replicator) isPending(id perigee.RevisionID) bool {
	return r.functionOfPendingDeploy(id) != nil
}

// liveDeployRecordDigest returns the digest of the signed record that selects a function's live revision, or zero if the
// function does not exist.
func liveDeployRecordDigest(view *perigee.View, name string) (head perigee.Digest) {
	if fn := view.Desired.Functions[name]; fn != nil {
		head = fn.Head
	}
	return head
}

// releaseUnneededRevisions unloads the revisions that need not stay warm and drops those that are no longer needed.
func (r *Replicator) releaseUnneededRevisions(view *perigee.View, targets map[perigee.RevisionID]desiredRevisionState, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for id, c := range r.pendingDeploys {
		if _, known := targets[id]; (known && liveDeployRecordDigest(view, c.fn.Name) != c.previousDeployRecord) || now.After(c.expiresAt) {
			delete(r.pendingDeploys, id) // the deploy was recorded or has expired
			r.needsBundleGC = true
		}
	}
	r.expireLayerLeasesLocked(now)
	for id := range r.backoffs {
		if _, known := targets[id]; !known {
			delete(r.backoffs, id)
		}
	}

	for id, h := range r.revisions.all() {
		target := targets[id]
		h.rollbackOnly = target.rollbackOnly || !target.keepBundle
		switch {
		case target.keepBundle && target.replicaState == perigee.Held && h.replicaState == perigee.Warm:
			h.unneededSince = time.Time{}
			r.unloadIfIdleLocked(id, h, now, target.rollbackOnly || (target.relieved && now.After(h.reservedUntil)))
		case target.keepBundle || r.isRetainedLocked(view, id, h, now):
			h.unneededSince = time.Time{}
		case r.isFinishing(view, h, now):
		case h.unneededSince.IsZero() && r.placementAllows(view, h.rev):
			h.unneededSince = now
		case now.Sub(h.unneededSince) < r.unloadDelay && r.placementAllows(view, h.rev):
		default:
			r.dropLocked(id, h)
		}
	}
}

// isRetainedLocked reports whether a revision stays although the plan does not ask for it. The caller holds mu.
func (r *Replicator) isRetainedLocked(view *perigee.View, id perigee.RevisionID, h *localRevision, now time.Time) bool {
	if r.pendingDeploys[id].fn != nil {
		return true
	}
	inUse := h.keepUntil.After(now) || r.leases.isLeased(id)
	return inUse && r.placementAllows(view, h.rev)
}

// collectGarbage discards the state of removed revisions and deletes unused bundles.
func (r *Replicator) collectGarbage(view *perigee.View, targets map[perigee.RevisionID]desiredRevisionState, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cfg.Secrets.dropStaleValues(view.Desired)
	known := knownRevisions(view)
	r.cfg.Canaries.dropUnknownRevisions(func(id perigee.RevisionID) bool {
		return known[id] || r.pendingDeploys[id].fn != nil || r.lookup(id) != nil
	})
	if len(view.Desired.EndedPreviews) > 0 && !r.cfg.Gossip.ClusterTime().Trusted() { // this node may have the only copy of their code
		return
	}
	if r.needsBundleGC || now.Sub(r.lastBundleGC) > fullBundleGCInterval {
		r.deleteUnusedBundlesLocked(view, targets, now)
	}
}

// unloadIfIdleLocked unloads a revision that was loaded on demand once it has been idle for placement.KeepIdle. A revision
// kept for rollbacks, or by a relieved standby, is unloaded after unloadGracePeriod. The caller holds mu.
func (r *Replicator) unloadIfIdleLocked(id perigee.RevisionID, h *localRevision, now time.Time, rollbackOnly bool) {
	idle := h.idleTime(now)
	busy := r.loadOf(id, h).InFlight > 0
	if h.rev.Manifest.NeedsSandbox() { // an instance has its own idle time, and finishes its requests after Unload
		busy = (!rollbackOnly && r.containers.Running(id)) || r.loadWaiters[id] > 0
	}
	if busy || r.leases.isLeased(id) {
		return
	}

	if rollbackOnly && idle < r.unloadDelay {
		return
	}
	if !rollbackOnly && idle < placement.KeepIdle {
		return
	}
	r.unloadLocked(id, h)
}

// unloadLocked leaves a revision only stored. The caller holds mu.
func (r *Replicator) unloadLocked(id perigee.RevisionID, h *localRevision) {
	held := &localRevision{rev: h.rev, replicaState: perigee.Held}
	held.lastRequestUnixNanos.Store(h.lastRequestUnixNanos.Load())
	r.revisions.set(id, held)
	r.executorOf(h.rev).Unload(id)
	h.transports.close()
	r.log.Info("revision unloaded", "function", h.rev.Manifest.Name, "revision", id, "warmth", perigee.Held.String())
}

// dropLocked removes a revision from this node. The caller holds mu.
func (r *Replicator) dropLocked(id perigee.RevisionID, h *localRevision) {
	r.revisions.set(id, nil)
	r.executorOf(h.rev).Unload(id)
	h.transports.close()
	r.needsBundleGC = true
	r.log.Info("revision unloaded", "function", h.rev.Manifest.Name, "revision", id, "warmth", perigee.Absent.String())
}

// knownRevisions lists all live revisions, those kept for rollbacks and the candidates of traffic splits.
func knownRevisions(view *perigee.View) map[perigee.RevisionID]bool {
	known := make(map[perigee.RevisionID]bool, 2*len(view.Desired.Functions))
	for _, fn := range view.Desired.Functions {
		for _, rev := range revisionsOf(fn) {
			known[rev.ID] = true
		}
	}
	return known
}

func revisionsOf(fn *perigee.Function) []*perigee.Revision {
	revisions := slices.Concat([]*perigee.Revision{fn.Live}, fn.Kept)
	if fn.Split != nil {
		revisions = append(revisions, fn.Split.Candidate)
	}
	return revisions
}

// placementAllows reports whether the current hard placement rules allow this node to store a revision.
func (r *Replicator) placementAllows(view *perigee.View, rev *perigee.Revision) bool {
	_, ok := placement.Allowed(currentPlacementPolicy(view, rev), r.cfg.Self(), view.Desired.Regions)
	return ok
}

// currentPlacementPolicy returns the function's current placement policy, or the revision's own if the function does not exist.
func currentPlacementPolicy(view *perigee.View, rev *perigee.Revision) *perigee.Policy {
	if fn := view.Desired.Functions[rev.Manifest.Name]; fn != nil {
		return fn.Policy()
	}
	return &rev.Manifest.Placement
}

// deleteUnusedBundlesLocked deletes unused bundles. The caller holds mu so that no bundle can become needed in the meantime.
func (r *Replicator) deleteUnusedBundlesLocked(view *perigee.View, targets map[perigee.RevisionID]desiredRevisionState, now time.Time) {
	settling := r.isSettlingLocked(now)
	needed, layers := map[perigee.Digest]bool{}, map[perigee.Digest]bool{}
	need := func(rev *perigee.Revision) {
		needed[rev.Bundle], needed[rev.Manifest.Engine] = true, true
		for _, l := range rev.Manifest.Layers() {
			layers[l.Digest] = true
		}
	}
	for lease := range r.layerLeases {
		layers[lease.layer] = true
	}

	// Data of a later release may refer to files in ways that this one cannot see. While there is any, a file is deleted only
	// if a function that this release can read accounts for it.
	hasNewerData := r.cfg.Gossip.UnknownRecords() > 0
	accounted := map[perigee.Digest]bool{}
	for _, fn := range view.Desired.Functions {
		hasNewerData = hasNewerData || feature.TooNew(fn)
		for _, rev := range revisionsOf(fn) {
			isNewer := rev.Manifest.FeatureLevel > feature.Level
			mayBeNeeded := (settling || isNewer) && r.placementAllows(view, rev)
			if targets[rev.ID].keepBundle || mayBeNeeded || feature.TooNew(fn) {
				need(rev)
				continue
			}

			accounted[rev.Bundle] = true
			for _, l := range rev.Manifest.Layers() {
				accounted[l.Digest] = true
			}
		}
	}

	for _, h := range r.revisions.all() {
		need(h.rev)
	}
	for _, c := range r.pendingDeploys {
		need(c.fn.Live)
	}

	r.needsBundleGC, r.lastBundleGC = settling, now
	r.needsCodeGC = true
	inDoubt := func(d perigee.Digest) bool { return hasNewerData && !accounted[d] }
	r.sweepLocked(r.cfg.Store, func(d perigee.Digest) bool { return needed[d] || inDoubt(d) })
	r.sweepLocked(r.cfg.Store.Layers, func(d perigee.Digest) bool { return layers[d] || inDoubt(d) })
}

func (r *Replicator) isSettlingLocked(now time.Time) bool {
	return now.Sub(r.startedAt) < bundleGCStartupPeriods*r.unloadDelay
}

// sweepLocked deletes the files of a store that are neither needed nor in use. The caller holds mu.
func (r *Replicator) sweepLocked(store *bundle.Store, isNeeded func(perigee.Digest) bool) {
	list, err := store.List()
	if err != nil {
		r.log.Warn("failed to list bundles", "err", err)
		r.needsBundleGC = true
		return
	}
	for _, d := range list {
		if isNeeded(d) || r.bundleRefCounts[d] > 0 {
			continue
		}
		if err := store.Delete(d); err != nil {
			r.log.Warn("failed to delete a bundle", "digest", d, "err", err)
			r.needsBundleGC = true
			continue
		}
		r.log.Info("bundle deleted", "digest", d)
	}
	if err := store.PrunePartialDownloads(func(d perigee.Digest) bool { return isNeeded(d) || r.bundleRefCounts[d] > 0 }); err != nil {
		r.log.Warn("failed to delete incomplete downloads", "err", err)
		r.needsBundleGC = true
	}
}

// KeepIfStored reports whether this node has a bundle, and if so protects it from deletion for a time.
func (r *Replicator) KeepIfStored(d perigee.Digest, duration time.Duration) bool {
	release := r.Use(d)
	if !r.cfg.Store.Has(d) {
		release()
		return false
	}

	time.AfterFunc(duration, func() {
		release()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.needsBundleGC = true
	})
	return true
}
