package worker

import (
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Nodes derive a rollout's stage from the canary runs that have passed, which a node shows by advertising the revision.
// This file covers the two cases in which a node cannot: it only stores the revision, or it has just restarted.

// passedOnWarmReplicas reports whether a rollout, which may be nil, waits only for replicas that run no canary.
func passedOnWarmReplicas(ro *placement.Rollout, plan placement.Plan) bool {
	if ro == nil || len(ro.Passed) == 0 || len(ro.Failed) > 0 {
		return false
	}
	return !slices.ContainsFunc(plan.Replicas, func(id perigee.NodeID) bool { return plan.Warm[id] && !slices.Contains(ro.Passed, id) })
}

// adoptPass marks a revision that this node has not run as passed.
func (t *Canaries) adoptPass(id perigee.RevisionID) {
	t.mu.Lock()
	defer t.mu.Unlock()

	tr := t.byRev[id]
	neverRan := tr != nil && tr.State == perigee.Untried && tr.Crashes <= 0
	if t.closed || !neverRan {
		return
	}

	tr.State = perigee.CanaryNone
	if err := t.put(id, tr); err != nil {
		t.log.Warn("failed to record that a revision has passed on other nodes", "revision", id, "err", err)
	}
}

// earlierPasses holds the live revisions that passed before this process started, until it advertises them again. The
// values are the names of their functions.
type earlierPasses map[perigee.RevisionID]string

func (t *Canaries) earlierPasses(view *perigee.View) earlierPasses {
	t.mu.Lock()
	defer t.mu.Unlock()
	passes := earlierPasses{}
	for name, fn := range view.Desired.Functions {
		if tr := t.byRev[fn.Live.ID]; tr != nil && tr.State == perigee.CanaryNone {
			passes[fn.Live.ID] = name
		}
	}
	return passes
}

// forget drops the revisions that are advertised or have been replaced.
func (p earlierPasses) forget(view *perigee.View, advertised map[perigee.RevisionID]perigee.Warmth) {
	maps.DeleteFunc(p, func(id perigee.RevisionID, name string) bool {
		fn := view.Desired.Functions[name]
		return advertised[id] != perigee.Absent || fn == nil || fn.Live.ID != id
	})
}

// addTo returns the canary states with an entry for each pass.
func (p earlierPasses) addTo(states map[perigee.RevisionID]perigee.Canary) map[perigee.RevisionID]perigee.Canary {
	if len(p) == 0 {
		return states
	}
	all := map[perigee.RevisionID]perigee.Canary{}
	for id := range p {
		all[id] = perigee.CanaryNone
	}
	maps.Copy(all, states)
	return all
}
