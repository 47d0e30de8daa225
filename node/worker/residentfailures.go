package worker

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// instanceFailureMemory is how long InstanceFailures reports a failure.
const instanceFailureMemory = 5 * time.Minute

// InstanceFailure describes the latest crash of a function's single instance. It closes all of the function's sockets, but
// may fail no request, so the error rate does not show it.
type InstanceFailure struct {
	Function string
	Revision perigee.RevisionID
	Reason   string
	At       time.Time
}

func (t *residentLeases) recordFailure(rev *perigee.Revision, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failures[rev.Manifest.Name] = InstanceFailure{rev.Manifest.Name, rev.ID, err.Error(), time.Now()}
}

// InstanceFailures returns the recent crashes of live revisions on this node, ordered by function.
func (r *Replicator) InstanceFailures() []InstanceFailure {
	t, functions := r.leases, r.cfg.Gossip.View().Desired.Functions
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.failures, func(name string, f InstanceFailure) bool {
		return time.Since(f.At) >= instanceFailureMemory || functions[name] == nil || functions[name].Live.ID != f.Revision
	})
	return slices.SortedFunc(maps.Values(t.failures), func(a, b InstanceFailure) int { return strings.Compare(a.Function, b.Function) })
}
