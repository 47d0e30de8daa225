package state

import (
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee/state/engine"
)

const (
	maxHot      = 32 << 20 // bytes that all buckets of a node have in memory together
	maxHotValue = 64 << 10 // larger ones are read from the disk, which costs little more than to hand them on
	hotEntry    = 200      // bytes of an entry without its value
)

// hot is what a home has in memory of a bucket. Who writes a key, or puts it here after reading it, holds the key's
// lock meanwhile, so that a reader without the lock sees each write as soon as it is acknowledged, and none before.
type hot struct {
	used *atomic.Int64 // bytes, of all buckets

	mu      sync.RWMutex // guards what follows
	entries map[string]*engine.Entry
	bytes   int64
}

func (h *hot) get(key string) *engine.Entry {
	if h == nil {
		return nil
	}
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.entries[key]
}

func cost(e *engine.Entry) int64 { return int64(hotEntry + len(e.Key) + len(e.Value)) }

// set puts an entry, or none, in the place of the one before it; the key's lock is held.
func (h *hot) set(key string, e *engine.Entry) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if old := h.entries[key]; old != nil {
		h.add(-cost(old))
		delete(h.entries, key)
	}
	if h.entries == nil || e == nil || len(e.Value) > maxHotValue {
		return
	}
	for name, old := range h.entries { // any, in no order
		if h.used.Load() < maxHot {
			break
		}
		h.add(-cost(old))
		delete(h.entries, name)
	}
	if h.used.Load() < maxHot {
		h.add(cost(e))
		h.entries[key] = e
	}
}

func (h *hot) add(n int64) {
	h.bytes += n
	h.used.Add(n)
}

// drop gives back what it takes; nothing is set any more.
func (h *hot) drop() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.add(-h.bytes)
	h.entries = nil
}
