package runtime

import (
	"encoding/json"

	"github.com/perigee-edge/perigee"
)

// Exports for the tests of the compiler process's limits.
var (
	LimitSelf   = limitOwnResources
	NiceSelf    = lowerOwnPriority
	WatchMemory = watchMemory
)

// Instrumented is above 1 under the race detector.
const Instrumented = raceLimitMultiplier

// WithValidChecksum returns an edited compile record with its checksum updated.
func WithValidChecksum(record []byte) ([]byte, error) {
	var rec compileRecord
	if err := json.Unmarshal(record, &rec); err != nil {
		return nil, err
	}
	rec.Checksum = rec.checksum()
	return json.Marshal(rec)
}

// HandshakeWaits reports whether a handshake of a revision is waiting for memory.
func (r *Runtime) HandshakeWaits(id perigee.RevisionID) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.revisions[id].handshakeQueue) > 0
}

// ResidentBytes returns the memory that is counted for resident instances.
func (r *Runtime) ResidentBytes() int64 { return r.residents.bytes.Load() }

// ModuleBytes returns the memory that a revision's module and its instances hold.
func (r *Runtime) ModuleBytes(id perigee.RevisionID) int64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.revisions[id].module.Reserved()
}

// DropIdleResident frees memory as for a new instance.
func (r *Runtime) DropIdleResident() bool {
	return r.dropIdleResident(func(*resident) bool { return true })
}

// DropOldestResident frees memory as if residents had outgrown their share.
func (r *Runtime) DropOldestResident() { r.residents.list()[0].drop() }

// MakeUnused backdates the last event of a single instance.
func (r *Runtime) MakeUnused(key string) {
	r.residents.mu.Lock()
	defer r.residents.mu.Unlock()
	r.residents.byKey[key].lastEvent.Add(-int64(abandonTimersAfter))
}
