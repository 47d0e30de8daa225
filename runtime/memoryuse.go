package runtime

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// MemoryUse is one function's part of the memory budget, summed over its loaded revisions.
type MemoryUse struct {
	Function    string
	Bytes       perigee.Bytes // charged for images, instances, sockets and buffers
	Refusals    int64         // requests and instances that were rejected or ended for lack of memory
	LastRefusal time.Time     // zero if there was none

	// BytesAtShortage is what the function held when the node last refused any function's work. A burst may have ended by
	// the time that someone asks for its cause.
	BytesAtShortage perigee.Bytes
}

// memoryShortage records who held the memory when work was refused.
type memoryShortage struct {
	mu   sync.Mutex
	at   time.Time
	held map[string]int64 // by function; includes replaced revisions that still serve
}

// shortageInterval limits how often a stream of refusals updates the memoryShortage, which visits every module.
const shortageInterval = 250 * time.Millisecond

// MemoryUse returns the memory use of each function that is loaded or was at the last shortage, largest first.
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
	r.shortage.mu.Lock()
	for function, bytes := range r.shortage.held {
		u := byFunction[function]
		u.Function, u.BytesAtShortage = function, perigee.Bytes(bytes)
		byFunction[function] = u
	}
	r.shortage.mu.Unlock()
	return slices.SortedFunc(maps.Values(byFunction), func(a, b MemoryUse) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Function, b.Function))
	})
}

// countMemoryFailure counts a request that has ended with err, if the node's memory was the cause.
func (r *Runtime) countMemoryFailure(rev *revision, err error) {
	if guest, ok := errors.AsType[*GuestError](err); ok && guest.Limit == LimitNodeMemory {
		r.countMemoryRefusal(rev)
	}
}

func (r *Runtime) countMemoryRefusal(rev *revision) {
	now := time.Now()
	rev.memoryRefusals.Add(1)
	rev.lastMemoryRefusal.Store(&now)
	r.shortage.mu.Lock()
	defer r.shortage.mu.Unlock()
	if now.Sub(r.shortage.at) >= shortageInterval {
		r.shortage.at, r.shortage.held = now, r.engine.ReservedByFunction()
	}
}

// isMemoryMostlyTaken reports whether functions hold more than half of the budget.
func (r *Runtime) isMemoryMostlyTaken() bool {
	var taken int64
	for _, bytes := range r.engine.ReservedByFunction() {
		taken += bytes
	}
	return taken > int64(r.config.MemoryBudget)/2
}
