package worker

import (
	"context"

	"github.com/perigee-edge/perigee"
)

// With isolation = "single", a function's V8 process serves only on its primary, under the lease of a resident instance.
// The key then has the same routing and failover as in WebAssembly.

func isSingleOnV8(m *perigee.Manifest) bool { return isSingle(m) && m.RunsOnV8() }

// leaseV8Process returns an error unless this node may serve a request with the revision's process. The process stops when the
// lease ends, so a primary that returns has no outdated sessions.
func (r *Replicator) leaseV8Process(rev *perigee.Revision) error {
	lease, release, err := r.leases.leaseRevision(rev)
	if err != nil {
		return err
	}

	if _, isHeld := r.v8.leases.LoadOrStore(lease, true); isHeld {
		release()
		return nil
	}
	context.AfterFunc(lease, func() {
		r.containers.Stop(rev.ID)
		r.v8.leases.Delete(lease)
		release()
	})
	return nil
}

// trackV8Socket keeps the primary from moving back after a failover, which would close the socket. The node does not see its
// messages.
func (l *Local) trackV8Socket(function string) (closed func()) {
	return l.replicator.cfg.Groups.TrackSocket(function, "", func() (all, held int64) { return 0, 0 })
}

// stopV8Standbys stops the processes that a load or a probe has started on a node other than the primary. Their timers would
// otherwise run beside those of the single instance.
func (r *Replicator) stopV8Standbys() {
	for id, h := range r.revisions.all() {
		if m := &h.rev.Manifest; isSingleOnV8(m) && !r.leases.leads(m.Name) {
			r.containers.Stop(id)
		}
	}
}
