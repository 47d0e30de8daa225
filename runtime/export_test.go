package runtime

import "github.com/perigee-edge/perigee"

// Exports for the tests of the compiler process's limits.
var (
	LimitSelf   = limitOwnResources
	WatchMemory = watchMemory
)

// Instrumented is above 1 under the race detector.
const Instrumented = raceLimitMultiplier

// HandshakeWaits reports whether a handshake of a revision is waiting for memory.
func (r *Runtime) HandshakeWaits(id perigee.RevisionID) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.revisions[id].handshakeQueue) > 0
}
