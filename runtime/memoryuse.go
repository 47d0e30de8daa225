package runtime

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// MemoryUse is one function's part of the memory budget, summed over its loaded revisions.
type MemoryUse struct {
	Function    string
	Bytes       perigee.Bytes // charged for images, instances, sockets and buffers
	Refusals    int64         // requests and instances that were rejected or ended for lack of memory
	LastRefusal time.Time     // zero if there was none
}

// MemoryUse returns the memory use of each loaded function, largest first.
func (r *Runtime) MemoryUse() []MemoryUse {
	byFunction := map[string]MemoryUse{}
	r.mu.RLock()
	for _, rev := range r.revisions {
		u := byFunction[rev.function]
		u.Function = rev.function
		u.Bytes += perigee.Bytes(rev.module.Reserved())
		u.Refusals += rev.memoryRefusals.Load()
		if last := rev.lastMemoryRefusal.Load(); last != nil && last.After(u.LastRefusal) {
			u.LastRefusal = *last
		}
		byFunction[rev.function] = u
	}
	r.mu.RUnlock()
	return slices.SortedFunc(maps.Values(byFunction), func(a, b MemoryUse) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Function, b.Function))
	})
}

// countMemoryFailure counts a request that has ended with err, if the node's memory was the cause.
func (rev *revision) countMemoryFailure(err error) {
	if guest, ok := errors.AsType[*GuestError](err); ok && guest.Limit == LimitNodeMemory {
		rev.countMemoryRefusal()
	}
}

func (rev *revision) countMemoryRefusal() {
	now := time.Now()
	rev.memoryRefusals.Add(1)
	rev.lastMemoryRefusal.Store(&now)
}
