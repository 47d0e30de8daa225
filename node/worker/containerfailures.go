package worker

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/container/process"
)

// ContainerFailure describes the latest crash or failed start of a container.
type ContainerFailure = process.Failure

// ContainerFailures returns the recent failures of the revisions that serve clients, including failures to load them.
func (r *Replicator) ContainerFailures() []ContainerFailure {
	return r.containerFailuresAt(r.cfg.Gossip.View())
}

func (r *Replicator) containerFailuresAt(view *perigee.View) []ContainerFailure {
	plans := r.cfg.Plans.At(view)
	r.mu.Lock()
	defer r.mu.Unlock()
	failures := slices.DeleteFunc(r.containers.Failures(), func(f ContainerFailure) bool {
		h := r.lookup(f.Revision)
		return h == nil || h.rollbackOnly
	})
	for name, fn := range view.Desired.Functions {
		err := r.backoffs[fn.Live.ID].err
		if err == nil || !fn.Live.Manifest.NeedsSandbox() {
			continue
		}

		isPlanned := Wanted(plans.Plan(fn), r.cfg.Self().ID) > perigee.Absent
		if !isPlanned && r.isAdvanceReplica(plans, fn) {
			continue // nothing depends on it
		}
		if !isPlanned && !r.cfg.Store.HasRevision(fn.Live) {
			continue // the download is no longer needed, so no retry will clear its error
		}
		f := ContainerFailure{
			Function: name,
			Revision: fn.Live.ID,
			Reason:   process.Reason(err),
			Down:     true,
			OnV8:     fn.Live.Manifest.RunsOnV8(),
		}
		if r.replicaState(f.Revision) == perigee.Warm {
			f.Reason += "; the instance with the previous secrets still serves"
		}
		failures = append(failures, f)
	}
	return failures
}

func (r *Replicator) failCrashedCanaries() {
	for _, f := range r.containers.Failures() {
		if f.Crashed {
			r.cfg.Canaries.recordCrash(f.Revision, f.Reason)
		}
	}
}
