package worker

import (
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// unloadGrace is how long an unneeded revision is kept, because gateways with a stale View may still send requests
	// for it.
	unloadGrace = 10 * time.Second

	// rescueTime is how long a node keeps a revision that it downloaded only because no replica could serve a request.
	rescueTime = time.Minute

	// arrivalGrace is how long the bundle of an unfinished deploy is kept.
	arrivalGrace = DeployTime

	maxPendingDeploys = 64 // concurrent deploys

	fullSweep = 10 * time.Minute // interval between unconditional garbage collections of bundles

	// sweepSettle is how long after startup the bundles that this node may store are safe from deletion, because the
	// peers' replicas are not known yet.
	sweepSettle = time.Minute
)

// pendingDeploy is a deploy whose bundle has arrived before its records.
type pendingDeploy struct {
	fn     *perigee.Function
	before perigee.Digest // the function's pointer when the bundle arrived; zero = none
	until  time.Time
}

// Expect registers a pending deploy, whose bundle arrives before its records.
func (r *Replicator) Expect(fn *perigee.Function) error {
	id := fn.Live.ID
	r.mu.Lock()
	defer r.mu.Unlock()
	before := headOf(r.gossip.View(), fn.Name)
	if first, again := r.pending[id]; again {
		before = first.before
	} else if len(r.pending) >= maxPendingDeploys {
		return fmt.Errorf("%d deploys are in progress on %s, the limit is %d: try again in a few minutes", len(r.pending), r.self().ID, maxPendingDeploys)
	}
	r.pending[id] = pendingDeploy{fn, before, time.Now().Add(arrivalGrace)}
	return nil
}

// Abandon cancels a pending deploy registered by Expect.
func (r *Replicator) Abandon(id perigee.RevisionID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pending, id)
	r.dirty = true
}

// pendingFunction returns the function of a pending deploy, or nil.
func (r *Replicator) pendingFunction(id perigee.RevisionID) *perigee.Function {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pending[id].fn
}

// headOf returns a function's current pointer, or zero if the function does not exist.
func headOf(view *perigee.View, name string) (head perigee.Digest) {
	if fn := view.Desired.Functions[name]; fn != nil {
		head = fn.Head
	}
	return head
}

// release unloads the revisions that need not stay warm and drops those that are no longer needed.
func (r *Replicator) release(view *perigee.View, aims map[perigee.RevisionID]desiredState, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, c := range r.pending {
		if _, known := aims[id]; known && headOf(view, c.fn.Name) != c.before || now.After(c.until) {
			delete(r.pending, id) // the deploy was recorded or has expired
			r.dirty = true
		}
	}
	for id := range r.failed {
		if _, known := aims[id]; !known {
			delete(r.failed, id)
		}
	}
	for id, h := range r.here.all() {
		a := aims[id]
		h.spare = a.spare || !a.keep
		switch {
		case a.keep && a.warmth == perigee.Held && h.warmth == perigee.Warm:
			h.unwanted = time.Time{}
			r.unloadIfIdleLocked(id, h, now, a.spare)
		case a.keep || r.pending[id].fn != nil || h.rescue.After(now) && r.allowed(view, h):
			h.unwanted = time.Time{}
		case h.unwanted.IsZero() && r.allowed(view, h):
			h.unwanted = now
		case now.Sub(h.unwanted) < unloadGrace && r.allowed(view, h):
		default:
			r.dropLocked(id, h)
		}
	}
}

// collectGarbage discards the state of removed revisions and deletes unused bundles.
func (r *Replicator) collectGarbage(view *perigee.View, aims map[perigee.RevisionID]desiredState, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.secrets.forget(view.Desired)
	known := knownRevisions(view)
	r.idle.forget(view.Desired.Functions)
	r.trials.forget(func(id perigee.RevisionID) bool {
		return known[id] || r.pending[id].fn != nil || r.lookup(id) != nil
	})
	if r.dirty || now.Sub(r.swept) > fullSweep {
		r.sweepLocked(view, aims, now)
	}
}

// unloadIfIdleLocked unloads a revision that was loaded on demand once further requests are unlikely. A revision kept
// for rollbacks is unloaded after unloadGrace. The caller holds mu.
func (r *Replicator) unloadIfIdleLocked(id perigee.RevisionID, h *localRevision, now time.Time, spare bool) {
	idle := now.Sub(time.Unix(0, h.used.Load()))
	if load, _ := r.runtime.Stats(id); load.InFlight > 0 || spare && idle < unloadGrace || !spare && r.idle.shouldStayLoaded(h, idle) {
		return
	}
	held := &localRevision{rev: h.rev, warmth: perigee.Held}
	held.used.Store(h.used.Load())
	r.here.set(id, held)
	r.runtime.Unload(id)
	h.out.close()
	r.log.Info("revision unloaded", "function", h.rev.Manifest.Name, "revision", id, "warmth", perigee.Held.String())
}

// dropLocked removes a revision from this node. The caller holds mu.
func (r *Replicator) dropLocked(id perigee.RevisionID, h *localRevision) {
	r.here.set(id, nil)
	r.runtime.Unload(id)
	h.out.close()
	r.dirty = true
	r.log.Info("revision unloaded", "function", h.rev.Manifest.Name, "revision", id, "warmth", perigee.Absent.String())
}

// knownRevisions lists all live revisions and those kept for rollbacks.
func knownRevisions(view *perigee.View) map[perigee.RevisionID]bool {
	known := make(map[perigee.RevisionID]bool, 2*len(view.Desired.Functions))
	for _, fn := range view.Desired.Functions {
		known[fn.Live.ID] = true
		for _, rev := range fn.Kept {
			known[rev.ID] = true
		}
	}
	return known
}

// allowed reports whether the current hard placement rules allow this node to store a revision.
func (r *Replicator) allowed(view *perigee.View, h *localRevision) bool {
	_, ok := placement.Allowed(policyOf(view, h.rev), r.self(), view.Desired.Regions)
	return ok
}

// policyOf returns the function's current placement policy, or the revision's own if the function does not exist.
func policyOf(view *perigee.View, rev *perigee.Revision) *perigee.Policy {
	if fn := view.Desired.Functions[rev.Manifest.Name]; fn != nil {
		return fn.Policy()
	}
	return &rev.Manifest.Placement
}

// sweepLocked deletes unused bundles. The caller holds mu so that no bundle can become needed in the meantime.
func (r *Replicator) sweepLocked(view *perigee.View, aims map[perigee.RevisionID]desiredState, now time.Time) {
	settling := now.Sub(r.began) < sweepSettle
	needed := map[perigee.Digest]bool{}
	for _, fn := range view.Desired.Functions {
		if aims[fn.Live.ID].keep || settling && r.allowed(view, &localRevision{rev: fn.Live}) {
			needed[fn.Live.Bundle], needed[fn.Live.Manifest.Engine] = true, true
		}
		for _, rev := range fn.Kept {
			if aims[rev.ID].keep || settling && r.allowed(view, &localRevision{rev: rev}) {
				needed[rev.Bundle], needed[rev.Manifest.Engine] = true, true
			}
		}
	}
	for _, h := range r.here.all() {
		needed[h.rev.Bundle], needed[h.rev.Manifest.Engine] = true, true
	}
	for _, c := range r.pending {
		needed[c.fn.Live.Bundle], needed[c.fn.Live.Manifest.Engine] = true, true
	}
	list, err := r.store.List()
	if err != nil {
		r.log.Warn("failed to list bundles", "err", err)
		return
	}
	r.dirty, r.swept = settling, now
	for _, d := range list {
		if needed[d] || r.using[d] > 0 {
			continue
		}
		if err := r.store.Delete(d); err != nil {
			r.log.Warn("failed to delete a bundle", "digest", d, "err", err)
			r.dirty = true
			continue
		}
		r.log.Info("bundle deleted", "digest", d)
	}
	if err := r.store.Forget(func(d perigee.Digest) bool { return needed[d] || r.using[d] > 0 }); err != nil {
		r.log.Warn("failed to delete incomplete downloads", "err", err)
		r.dirty = true
	}
}
