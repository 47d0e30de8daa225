package worker

import (
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Plans caches the placement plans of all functions across Views. The View changes many times per second, but mostly in
// load values, which do not affect plans.
type Plans struct {
	// Profile returns the measured round trips of a function, for autoscaling. It may be nil.
	Profile func(function string) *placement.Profile

	mu    sync.Mutex // guards the fields below
	view  *perigee.View
	plans *placement.Fleet
}

// At returns the plans for a View.
func (p *Plans) At(v *perigee.View) *placement.Fleet {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.view == nil:
		p.plans = placement.NewFleet(v)
	case p.view.Desired != v.Desired || p.view.Observed != v.Observed:
		p.plans = p.plans.Next(v)
	}
	p.view = v
	return p.plans
}

// LoadedInAdvance returns the advance replica of a region if it has loaded the live revision, and otherwise "".
func (p *Plans) LoadedInAdvance(v *perigee.View, fn *perigee.Function, region perigee.Region) perigee.NodeID {
	if n := v.Observed.Nodes[p.At(v).AdvanceReplica(fn, region)]; n != nil && n.Revisions[fn.Live.ID] == perigee.Warm {
		return n.ID
	}
	return ""
}

// Wanted returns a node's planned state: Warm, Held, or Absent if it is not a replica.
func Wanted(plan placement.Plan, id perigee.NodeID) perigee.Warmth {
	switch {
	case plan.Warm[id]:
		return perigee.Warm
	case slices.Contains(plan.Replicas, id):
		return perigee.Held
	}
	return perigee.Absent
}

// isAdvanceReplica reports whether this node should load a function for its region's first visitor, provided that it has room.
func (r *Replicator) isAdvanceReplica(plans *placement.Fleet, fn *perigee.Function) bool {
	return fn != nil && plans.AdvanceReplica(fn, r.cfg.Self().Region) == r.cfg.Self().ID
}

// roomForAdvanceReplicas returns the bytes that another advance replica may take, or -1 if all have to give way. Additions
// stop well before that point, so that a replica never takes the room that it needs to stay.
func (r *Replicator) roomForAdvanceReplicas(view *perigee.View, loadedFunctions int) perigee.Bytes {
	const perFunction = 16 * perigee.MiB // for its code and files, beyond what the runtime counts
	self, used := view.Observed.Nodes[r.cfg.Self().ID], perigee.Bytes(loadedFunctions)*perFunction
	if self == nil || used > self.Memory || r.cfg.Disk.Spare() != nil {
		return -1
	}

	for _, u := range r.wasm.MemoryUse() {
		used += u.Bytes
	}
	if used > self.Memory/4*3 {
		return -1
	}
	_, onDisk := r.cfg.Disk.spare()
	return max(0, min(self.Memory/2-used-perFunction, perigee.Bytes(onDisk)-2*r.cfg.Disk.mark(5, maxSpareRoom)))
}

// loadsInAdvance reports whether an advance replica keeps or loads a revision. A load waits for the end of the rollout, so it
// runs no canary and no probe. It also waits until no other load is running, and until the node has reached its wanted
// state: a stored replica must count as one even if it cannot load the code.
func (r *Replicator) loadsInAdvance(view *perigee.View, fn *perigee.Function, rev *perigee.Revision, wanted perigee.Warmth, room perigee.Bytes) bool {
	if r.replicaState(rev.ID) < wanted {
		return false
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	hasBegun := r.replicationInProgress[rev.ID] || r.backoffs[rev.ID].err != nil
	isQuiet := r.initialLoadsDone && len(r.replicationInProgress) == 0 && time.Now().After(r.advancePausedUntil)
	mayBegin := isQuiet && max(rev.Size, rev.Manifest.Limits.Memory/2) <= room
	return r.replicaState(rev.ID) == perigee.Warm || ((hasBegun || mayBegin) && r.cfg.Rollouts.Of(view, fn) == nil)
}
