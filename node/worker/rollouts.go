package worker

import (
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

// Rollouts caches the progress of the few rollouts that are incomplete. The replicator refreshes it in each round, and
// requests read it with one atomic load.
type Rollouts struct {
	plans    *Plans
	snapshot atomic.Pointer[rolloutSet]
	reported atomic.Pointer[rolloutSet] // only view and all are set; spares requests the work between a deploy and the next round
}

// rolloutSet is an immutable snapshot of the rollouts for one View.
type rolloutSet struct {
	view   *perigee.View
	all    *placement.Rollouts
	byName map[string]*placement.Rollout
	splits map[string]*placement.Split // by function

	finished map[perigee.RevisionID]bool // the live revisions whose rollout this node has seen complete
}

// NewRollouts returns an empty rollout cache.
func NewRollouts(p *Plans) *Rollouts { return &Rollouts{plans: p} }

// refresh recomputes the rollouts for a View.
func (r *Rollouts) refresh(v *perigee.View) {
	set := &rolloutSet{
		view:   v,
		all:    r.reportedRollouts(v),
		byName: map[string]*placement.Rollout{},
		splits: map[string]*placement.Split{},
	}
	set.finished = make(map[perigee.RevisionID]bool, len(v.Desired.Functions))
	plans := r.plans.At(v)
	for name, fn := range v.Desired.Functions {
		if ro := r.unlessFinished(set.all.Of(fn, plans.Plan(fn), "")); ro != nil {
			set.byName[name] = ro
		} else {
			set.finished[fn.Live.ID] = true
		}
		if fn.Split != nil {
			set.splits[name] = set.all.SplitOf(fn, plans.Plan(fn))
		}
	}
	r.snapshot.Store(set)
}

// unlessFinished returns nil for a rollout that was complete before, and has failed nowhere. New replicas and restarts would
// otherwise return it to a stage in which the replaced revision serves.
func (r *Rollouts) unlessFinished(ro *placement.Rollout) *placement.Rollout {
	set := r.snapshot.Load()
	wasComplete := ro != nil && set != nil && set.finished[ro.Live]
	if wasComplete && len(ro.Failed) == 0 {
		return nil
	}
	return ro
}

// Of returns the progress of a function's rollout, or nil if it is complete.
func (r *Rollouts) Of(v *perigee.View, fn *perigee.Function) *placement.Rollout {
	if set := r.snapshot.Load(); set != nil && set.view.Desired == v.Desired {
		return set.byName[fn.Name]
	}
	return r.unlessFinished(r.reportedRollouts(v).Of(fn, r.plans.At(v).Plan(fn), "")) // the cache predates the latest deploy
}

// SplitOf returns the state of a function's traffic split, or nil if it has none.
func (r *Rollouts) SplitOf(v *perigee.View, fn *perigee.Function) *placement.Split {
	if fn == nil || fn.Split == nil {
		return nil
	}
	if set := r.snapshot.Load(); set != nil && set.view.Desired == v.Desired {
		return set.splits[fn.Name]
	}
	return r.reportedRollouts(v).SplitOf(fn, r.plans.At(v).Plan(fn))
}

// reportedRollouts returns the rollout state that the nodes in a View report, from the cache if possible.
func (r *Rollouts) reportedRollouts(v *perigee.View) *placement.Rollouts {
	set := r.reported.Load()
	if set == nil || set.view.Observed != v.Observed || set.view.Desired != v.Desired {
		set = &rolloutSet{view: v, all: placement.NewRollouts(v)}
		r.reported.Store(set)
	}
	return set.all
}

// On returns the function with the revision that a node should run, or nil if the node should not run it.
func (r *Rollouts) On(v *perigee.View, fn *perigee.Function, id perigee.NodeID) *perigee.Function {
	p := v.Observed.Nodes[id]
	if p == nil {
		return fn
	}

	assigned := r.Of(v, fn).On(fn, p)
	if feature.IsBelow(p, max(feature.NeededBy(fn), feature.NeededBy(assigned))) {
		return nil
	}
	return assigned
}

// canaryPassedOnOtherNodes reports whether the live revision has passed on other nodes, so that this node can skip the
// canary run.
func (r *Rollouts) canaryPassedOnOtherNodes(v *perigee.View, fn *perigee.Function, self perigee.NodeID) bool {
	ro := r.unlessFinished(r.reportedRollouts(v).Of(fn, r.plans.At(v).Plan(fn), self))
	return ro == nil || ro.Stage == placement.StageAll
}
