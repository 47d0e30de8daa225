package worker

import (
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// desiredRevisionState is the target state of one revision in a reconciliation round.
type desiredRevisionState struct {
	replicaState perigee.Warmth // Absent means that nothing needs to be downloaded or loaded
	keepBundle   bool
	rollbackOnly bool // kept only for rollbacks, so it need not stay loaded
	relieved     bool // this node is a standby, and the planned instance is running
}

// reconcile runs one reconciliation round: it starts loading missing revisions, releases unneeded ones and advertises
// the result. If checkDisk is set, it also checks the disk. It returns when a canary run next needs a round, or zero.
func (r *Replicator) reconcile(now time.Time, checkDisk bool) (nextCanaryResult time.Time) {
	view := r.cfg.Gossip.View()
	r.cfg.Rollouts.refresh(view)
	plans := r.cfg.Plans.At(view)
	targets := map[perigee.RevisionID]desiredRevisionState{}
	here := map[*perigee.Function]placement.Plan{}
	warm := r.loadedRevisionsByFunction()
	splitReports := map[perigee.RevisionID]perigee.SplitReport{}
	serving := map[perigee.RevisionID]bool{}
	keptCopies := map[string]bool{}
	var onlyInAdvance []*perigee.Revision
	missing := 0
	_, full := r.cfg.Disk.State()
	room := r.roomForAdvanceReplicas(view, len(warm))

	for _, fn := range view.Desired.Functions {
		plan := plans.Plan(fn)
		if fn.Rollout == placement.RolloutAll { // the user has forced the revision live, even if it failed in a split
			r.cfg.Canaries.clearSplitFailure(fn.Live.ID)
		}
		if passedOnWarmReplicas(r.cfg.Rollouts.Of(view, fn), plan) { // the rollout must not wait for a node that only stores the revision
			r.cfg.Canaries.adoptPass(fn.Live.ID)
		}

		// During a rollout, this node may have to run an earlier revision, or none.
		assigned := r.cfg.Rollouts.On(view, fn, r.cfg.Self().ID)
		if assigned != fn {
			r.prefetchLiveBundle(view, fn, plan, targets, now)
		}
		if full && Wanted(plan, r.cfg.Self().ID) == perigee.Absent {
			r.advertiseStoredBundle(view, fn, targets, now)
		}
		if assigned == nil {
			continue
		}

		rev := assigned.Live
		want := r.desiredStateOfLiveRevision(view, assigned, plan)
		isAdvanceReplica := r.isAdvanceReplica(plans, fn)
		if isAdvanceReplica && !want.keepBundle { // even if it is not loaded: its bundle outlasts a shortage or a restart for a while
			onlyInAdvance = append(onlyInAdvance, rev)
		}
		inAdvance := isAdvanceReplica && room >= 0 && r.loadsInAdvance(view, fn, rev, want.replicaState, room)
		if inAdvance {
			want = desiredRevisionState{replicaState: perigee.Warm, keepBundle: true}
		}

		// A standby here is a stored replica of a single-instance container or background worker, and not a copy of state.
		// Once relieved, it unloads the revision after only a grace period.
		want.relieved = hasStandby(fn) && runsAsPlanned(view, fn.Live.ID, plan)
		targets[rev.ID], serving[rev.ID] = want, true
		keptCopies[fn.Name] = want.replicaState == perigee.Warm && manifest.HasLocalReads(&rev.Manifest)
		have := r.replicaState(rev.ID)
		if have < want.replicaState && !inAdvance {
			missing++
			for _, id := range warm[assigned.Name] { // gateways with a stale View still request older revisions
				if id != rev.ID {
					targets[id] = desiredRevisionState{keepBundle: true}
				}
			}
		}

		r.reloadIfSecretsChanged(view, rev, now)

		checksBundle := checkDisk && want.replicaState > perigee.Absent
		if have < want.replicaState || (checksBundle && !r.cfg.Store.HasRevision(rev)) {
			r.replicateInBackground(rev, want.replicaState, now)
		}
		here[assigned] = plan
	}

	for _, fn := range view.Desired.Functions {
		if s := r.cfg.Rollouts.SplitOf(view, fn); s != nil {
			serving[s.Candidate] = true
			splitReports[s.Candidate] = r.reconcileSplit(view, s, plans.Plan(fn), targets, now)
		}
	}
	r.splitMeter.setReports(splitReports)

	r.failCrashedCanaries() // for containers only

	// timeCanaryRuns restarts the timers of revisions that are not serving, so that none passes by doing nothing.
	nextCanaryResult = r.cfg.Canaries.timeCanaryRuns(serving, now)
	r.cfg.Canaries.finishDueCanaryRuns(now)
	r.recordGoodRevisions(view, now) // writes cluster records, in the background

	// idle is read before keepForRollback starts its downloads, which wait until the initial loads are done.
	r.mu.Lock()
	idle := len(r.replicationInProgress) == 0
	r.onlyInAdvance = onlyInAdvance
	r.mu.Unlock()
	for fn, plan := range here {
		r.keepForRollback(view, fn, plan, targets, now)
	}
	r.pinContainers(here) // some keep an instance even while idle
	r.placeServers(view, here, now)

	r.cancelAbandonedLoads(view, now) // of unrecorded deploys that nobody waits for, if another load is slow
	r.releaseUnneededRevisions(view, targets, now)
	r.publishStatus()

	r.initialLoadsDone = r.initialLoadsDone || idle
	if checkDisk && r.cfg.Groups != nil && !r.peersMayBeLoading(view) { // copies that nobody reads must not slow down a restart
		r.cfg.Groups.KeepCopies(keptCopies)
	}
	if checkDisk {
		r.cfg.Canaries.saveResponses() // here, so that requests do not wait for the disk
		r.collectGarbage(view, targets, now)
		r.deleteUnusedCode(now)
	}
	r.cfg.Metrics.setRevisionGauges(r.revisions.all(), missing)
	return nextCanaryResult
}

// desiredStateOfLiveRevision returns the target state of a function's live revision on this node.
func (r *Replicator) desiredStateOfLiveRevision(view *perigee.View, fn *perigee.Function, plan placement.Plan) desiredRevisionState {
	self := r.cfg.Self()
	if want := r.Wanted(view, fn, plan); want > perigee.Absent {
		return desiredRevisionState{replicaState: want, keepBundle: true}
	}
	if _, ok := placement.Allowed(fn.Policy(), self, view.Desired.Regions); !ok || fullyReplicated(view, fn, plan) {
		return desiredRevisionState{}
	}
	// Make before break: keep the revision until every planned replica has it. This includes a bundle found on disk
	// after a restart, which may be the only copy.
	if r.replicaState(fn.Live.ID) == perigee.Absent && r.cfg.Store.HasRevision(fn.Live) {
		return desiredRevisionState{replicaState: perigee.Held, keepBundle: true}
	}
	return desiredRevisionState{keepBundle: true}
}

// prefetchLiveBundle makes a replica store the bundle of a live revision whose rollout has not reached this node.
func (r *Replicator) prefetchLiveBundle(view *perigee.View, fn *perigee.Function, plan placement.Plan, targets map[perigee.RevisionID]desiredRevisionState, now time.Time) {
	if r.Wanted(view, fn, plan) == perigee.Absent {
		return
	}
	targets[fn.Live.ID] = desiredRevisionState{replicaState: perigee.Held, keepBundle: true, rollbackOnly: true}
	if state, _ := r.cfg.Canaries.state(fn.Live.ID); state != perigee.CanaryFailed && r.replicaState(fn.Live.ID) == perigee.Absent {
		r.replicateInBackground(fn.Live, perigee.Held, now)
	}
}

// advertiseStoredBundle announces a bundle that is already on this node's disk. The planner assigns a node with a full
// disk only the bundles it already has, and after a restart its peers do not know which those are.
func (r *Replicator) advertiseStoredBundle(view *perigee.View, fn *perigee.Function, targets map[perigee.RevisionID]desiredRevisionState, now time.Time) {
	if !r.placementAllows(view, fn.Live) || !r.cfg.Store.HasRevision(fn.Live) {
		return
	}
	targets[fn.Live.ID] = desiredRevisionState{replicaState: perigee.Held, keepBundle: true}
	if state, _ := r.cfg.Canaries.state(fn.Live.ID); state != perigee.CanaryFailed && r.replicaState(fn.Live.ID) == perigee.Absent {
		r.replicateInBackground(fn.Live, perigee.Held, now)
	}
}

// keepForRollback makes a replica store the bundles that are kept for rollbacks.
func (r *Replicator) keepForRollback(view *perigee.View, fn *perigee.Function, plan placement.Plan, targets map[perigee.RevisionID]desiredRevisionState, now time.Time) {
	if r.Wanted(view, fn, plan) == perigee.Absent {
		r.keepImagesForRollback(view, fn, plan, targets, now)
		return
	}
	for _, rev := range fn.Kept {
		if _, targeted := targets[rev.ID]; targeted { // the previous revision stays warm for a while
			continue
		}
		targets[rev.ID] = desiredRevisionState{replicaState: perigee.Held, keepBundle: true, rollbackOnly: true}
		if r.initialLoadsDone && r.replicaState(rev.ID) == perigee.Absent {
			r.replicateInBackground(rev, perigee.Held, now)
		}
	}
}

// fullyReplicated reports whether the plan has replicas and all of them have the live revision.
func fullyReplicated(view *perigee.View, fn *perigee.Function, plan placement.Plan) bool {
	for _, id := range plan.Replicas {
		if p := view.Observed.Nodes[id]; p == nil || p.Revisions[fn.Live.ID] < Wanted(plan, id) {
			return false
		}
	}
	return len(plan.Replicas) > 0
}

// loadedRevisionsByFunction lists the revisions that are warm here, by function.
func (r *Replicator) loadedRevisionsByFunction() map[string][]perigee.RevisionID {
	warm := map[string][]perigee.RevisionID{}
	for id, h := range r.revisions.all() {
		if h.replicaState == perigee.Warm {
			warm[h.rev.Manifest.Name] = append(warm[h.rev.Manifest.Name], id)
		}
	}
	return warm
}
