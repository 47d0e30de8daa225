package worker

import (
	"slices"

	"github.com/perigee-edge/perigee/runtime/container/process"
)

// ContainerFiles describes the files that the instances of a revision have written.
type ContainerFiles = process.WrittenFiles

// ContainerFiles returns the revisions that serve clients and whose files need attention.
func (r *Replicator) ContainerFiles() []ContainerFiles {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(r.containers.WrittenFiles(), func(f ContainerFiles) bool {
		h := r.lookup(f.Revision.ID)
		return h == nil || h.rollbackOnly
	})
}
