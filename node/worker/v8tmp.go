package worker

import (
	"cmp"
	"io/fs"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/lang/engine"
)

func (e *v8Executor) noteSharedTmp(g *guestSpec) {
	m := &g.rev.Manifest
	if !defaults.SharesTmp(m) {
		return
	}

	script, _ := fs.ReadFile(g.Program.Files, engine.V8Script) // newSpec has reported any error
	if defaults.MayUseTmp(script) {
		e.sharedTmp.Store(g.rev.ID, m)
	}
}

// SharedTmp returns a manifest of each function that serves clients here, and whose requests may share files in /tmp.
func (r *Replicator) SharedTmp() []*perigee.Manifest { return r.servingManifests(&r.v8.sharedTmp) }

// LateWriters returns a manifest of each function that serves clients here, and whose forgotten timers may have changed data.
func (r *Replicator) LateWriters() []*perigee.Manifest { return r.servingManifests(&r.v8.lateWriters) }

func (r *Replicator) servingManifests(byRevision *sync.Map) (manifests []*perigee.Manifest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, m := range byRevision.Range {
		if h := r.lookup(id.(perigee.RevisionID)); h != nil && !h.rollbackOnly {
			manifests = append(manifests, m.(*perigee.Manifest))
		}
	}

	slices.SortFunc(manifests, func(a, b *perigee.Manifest) int { return cmp.Compare(a.Name, b.Name) })
	return slices.CompactFunc(manifests, func(a, b *perigee.Manifest) bool { return a.Name == b.Name })
}
