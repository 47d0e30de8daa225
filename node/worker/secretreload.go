package worker

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// reloadIfSecretsChanged reloads a loaded revision whose secrets have new values.
func (r *Replicator) reloadIfSecretsChanged(view *perigee.View, rev *perigee.Revision, now time.Time) {
	m := &rev.Manifest
	if len(m.Secrets) == 0 {
		return
	}
	versions, complete := secretVersions(view.Desired, m), len(unsetVariables(view.Desired, m)) == 0

	r.mu.Lock()
	if b, failed := r.backoffs[rev.ID]; failed && b.secrets != versions { // the new value may be the fix
		b.retryAt = time.Time{}
		r.backoffs[rev.ID] = b
	}
	h := r.lookup(rev.ID)
	loaded := h != nil && h.replicaState == perigee.Warm
	if loaded && !complete && manifest.ChecksSecrets(m) { // a container would get the removed value in every start
		r.unloadLocked(rev.ID, h)
	}
	r.mu.Unlock()

	if loaded && complete && h.secretVersions != versions {
		r.replicateInBackground(rev, perigee.Warm, now)
	}
}

// unsetVariables lists the secrets without which a guest cannot be loaded. Those of its triggers are not among them.
func unsetVariables(d *perigee.Desired, m *perigee.Manifest) []string {
	return slices.DeleteFunc(d.Unset(m), func(name string) bool { return !slices.Contains(m.Secrets, name) })
}

// StaleSecrets describes a revision that should serve on this node, but does not run with its current secrets. It omits the
// program's output, which may quote a value.
type StaleSecrets struct {
	Revision *perigee.Revision
	Serving  bool     // it runs with earlier values
	Failed   bool     // loading it with the current values has failed
	Refused  bool     // the program caused that failure, so a retry will not help
	Unset    []string // it cannot be loaded until these have a value
}

// StaleSecrets returns the revisions of some functions that do not run with their current secrets. An idle replica is not
// stale, because it reads the values when it loads.
func (r *Replicator) StaleSecrets(view *perigee.View, functions []*perigee.Function) (list []StaleSecrets) {
	for _, fn := range functions {
		serving := []*perigee.Function{r.cfg.Rollouts.On(view, fn, r.cfg.Self().ID)}
		if split := r.cfg.Rollouts.SplitOf(view, fn); split.Running() {
			serving = append(serving, split.CandidateFunction())
		}

		for _, mine := range serving {
			if mine == nil || len(mine.Live.Manifest.Secrets) == 0 {
				continue
			}
			wanted := Wanted(r.cfg.Plans.At(view).Plan(fn), r.cfg.Self().ID)
			if s, stale := r.staleSecretsOf(view.Desired, mine.Live, wanted); stale {
				list = append(list, s)
			}
		}
	}
	return list
}

func (r *Replicator) staleSecretsOf(d *perigee.Desired, rev *perigee.Revision, wanted perigee.Warmth) (s StaleSecrets, stale bool) {
	r.mu.Lock()
	h, attempt := r.lookup(rev.ID), r.backoffs[rev.ID]
	r.mu.Unlock()

	versions := secretVersions(d, &rev.Manifest)
	s = StaleSecrets{
		Revision: rev,
		Serving:  h != nil && h.replicaState == perigee.Warm,
		Failed:   attempt.err != nil && attempt.secrets == versions,
		Unset:    unsetVariables(d, &rev.Manifest),
	}
	s.Refused = s.Failed && IsContainerFault(attempt.err)

	switch {
	case s.Serving:
		return s, h.secretVersions != versions
	case s.Failed:
		return s, wanted > perigee.Absent
	}

	// A replica without the bundle, as after a restore, has no load to wait for.
	return s, wanted == perigee.Warm && r.cfg.Store.HasRevision(rev)
}
