package worker

import (
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// deleteUnusedCode deletes the compiled code whose last bundle is gone. This release's engines stay, because they are slow
// to compile. It runs as part of reconcile.
func (r *Replicator) deleteUnusedCode(now time.Time) {
	r.mu.Lock()
	// After a start, the runtime learns which code a stored bundle needs only when the revision is prepared.
	r.knowsLiveCode = r.initialLoadsDone
	r.knowsKeptCode = r.knowsKeptCode || (!r.isSettlingLocked(now) && len(r.replicationInProgress) == 0)
	due := r.needsCodeGC && r.knowsKeptCode
	if due {
		r.needsCodeGC = false
	}
	r.mu.Unlock()
	if !due {
		return
	}

	p := r.pruningExcept(r.cfg.Store.Has)
	r.wasm.ForgetBundles(p)

	isNeeded := p.Keep
	p.Keep = func(d perigee.Digest) bool {
		return isNeeded(d) || (engine.Find(d) != nil && d != engine.PreviousJavaScript.Digest)
	}
	r.pruneCode(p)
}

// FreeCode deletes about size bytes of compiled code for a short disk. Code that no known revision needs goes first, and
// then that of the revisions kept for rollbacks. Revisions that serve keep theirs, because a full disk cannot compile.
func (r *Replicator) FreeCode(size perigee.Bytes) {
	for _, rollbacksStay := range []bool{true, false} {
		size -= r.freeCode(size, rollbacksStay)
	}
}

func (r *Replicator) freeCode(size perigee.Bytes, rollbacksStay bool) (freed perigee.Bytes) {
	r.mu.Lock()
	ready := r.knowsLiveCode
	r.mu.Unlock()
	if !ready || size <= 0 {
		return 0
	}

	var needed map[perigee.Digest]bool
	p := r.pruningExcept(func(d perigee.Digest) bool { return needed[d] })
	needed = r.bundlesWithCode(rollbacksStay) // read second, so that a deploy is either pending or in the View
	p.Enough = size
	return r.pruneCode(p)
}

// bundlesWithCode returns the bundles and engines of the stored revisions that serve, and optionally of all known ones.
func (r *Replicator) bundlesWithCode(withRollbacks bool) map[perigee.Digest]bool {
	view, needed := r.cfg.Gossip.View(), map[perigee.Digest]bool{}
	for _, fn := range view.Desired.Functions {
		rollout := r.cfg.Rollouts.Of(view, fn)
		for _, rev := range revisionsOf(fn) {
			isFallback := rollout != nil && rev.ID == rollout.Before
			isCandidate := fn.Split != nil && rev.ID == fn.Split.Candidate.ID
			serves := rev.ID == fn.Live.ID || isFallback || isCandidate
			if (serves || withRollbacks) && r.cfg.Store.Has(rev.Bundle) {
				needed[rev.Bundle], needed[rev.Manifest.Engine] = true, true
			}
		}
	}
	return needed
}

// pruningExcept spares the bundles that keep selects, and those that are being deployed or loaded.
func (r *Replicator) pruningExcept(keep func(perigee.Digest) bool) runtime.Pruning {
	r.mu.Lock()
	defer r.mu.Unlock()

	busy := map[perigee.Digest]bool{}
	for d, count := range r.bundleRefCounts {
		busy[d] = count > 0
	}
	for _, deploy := range r.pendingDeploys {
		busy[deploy.fn.Live.Bundle] = true
	}
	return runtime.Pruning{Since: time.Now(), Keep: func(d perigee.Digest) bool { return busy[d] || keep(d) }}
}

func (r *Replicator) pruneCode(p runtime.Pruning) perigee.Bytes {
	if r.cfg.OwnsCode == nil || !r.cfg.OwnsCode() {
		return 0
	}

	freed, err := r.wasm.PruneCode(p)
	if err != nil {
		r.log.Warn("failed to delete compiled code", "err", err)
	}
	if freed > 0 {
		r.log.Info("compiled code deleted", "size", roundSize(freed).String())
	}
	return freed
}
