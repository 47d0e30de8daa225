package worker

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/container/process"
)

// ContainerFailure describes the latest crash or failed start of a container.
type ContainerFailure = process.Failure

// ContainerFailures returns the recent failures of the revisions that serve clients, including failures to load them.
func (r *Replicator) ContainerFailures() []ContainerFailure {
	r.mu.Lock()
	defer r.mu.Unlock()
	failures := slices.DeleteFunc(r.containers.Failures(), func(f ContainerFailure) bool {
		h := r.lookup(f.Revision)
		return h == nil || h.rollbackOnly
	})
	for name, fn := range r.gossip.View().Desired.Functions {
		err := r.backoffs[fn.Live.ID].err
		if err == nil || fn.Live.Manifest.Container == nil {
			continue
		}
		f := ContainerFailure{Function: name, Revision: fn.Live.ID, Reason: process.Reason(err), Down: true}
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
			r.canaries.recordCrash(f.Revision, f.Reason)
		}
	}
}
