package sandbox

import (
	"fmt"
	"sync"

	"github.com/tetratelabs/wazero/experimental"
)

// memoryBudget tracks the guest memory available to a node, or one module's share of it.
type memoryBudget struct {
	totalBytes int64
	parent     *memoryBudget     // the parent budget, or nil for the node's budget
	onChange   func(delta int64) // called with each change

	evictIdle func(need int64) // evicts idle instances to make need bytes available

	mu         sync.Mutex // guards free and awaitingGC
	free       int64
	awaitingGC map[*memoryBudget]int64 // bytes per share awaiting garbage collection; only in the node's budget
}

func newMemoryBudget(size int64, taken func(delta int64), dropIdle func(need int64)) *memoryBudget {
	return &memoryBudget{totalBytes: size, onChange: taken, evictIdle: dropIdle, free: size, awaitingGC: map[*memoryBudget]int64{}}
}

// newModuleShare returns a budget for one module. It is three quarters of b, so that no module can starve the others.
func (b *memoryBudget) newModuleShare(dropIdle func(need int64)) *memoryBudget {
	s := newMemoryBudget(b.totalBytes-b.totalBytes/4, func(int64) {}, dropIdle)
	s.parent = b
	return s
}

// reserve reserves n bytes, evicting idle instances if necessary, and reports whether it succeeded.
func (b *memoryBudget) reserve(n int64) bool {
	if !b.tryReserveLocal(n) {
		b.evictIdle(n)
		if !b.tryReserveLocal(n) {
			return false
		}
	}
	if b.parent == nil || b.parent.reserve(n) {
		return true
	}
	b.releaseLocal(n)
	return false
}

func (b *memoryBudget) tryReserveLocal(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n > b.free {
		return false
	}
	b.free -= n
	b.onChange(n)
	return true
}

func (b *memoryBudget) freeBytes() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.free
}

func (b *memoryBudget) releaseLocal(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += n
	b.onChange(-n)
}

func (b *memoryBudget) release(n int64) {
	b.releaseLocal(n)
	if b.parent != nil {
		b.parent.release(n)
	}
}

// linearMemory is the linear memory of one instance. It reserves address space up to its limit and makes pages
// accessible as the guest grows, so it never moves. The request owns it, because wazero would free it while host
// functions are still using it.
type linearMemory struct {
	space             addressSpace
	limit             int64
	size              int64         // current size in bytes
	reservedBytes     int64         // bytes reserved from the budget; at least the peak size, unless suspended
	suspendedBytes    int64         // bytes that suspend or Instance.ReservePrivatePages has returned to the budget
	peakSize          int64         // peak size in bytes
	hostReservedBytes int64         // bytes reserved by TakeBeside, which count against limit
	budget            *memoryBudget // the module's budget
	denialReason      string        // the reason that memory.grow failed, or "" if it has not failed
}

// newLinearMemory reserves limit bytes of address space. The caller has already reserved taken bytes from b.
func newLinearMemory(limit, taken int64, b *memoryBudget) (*linearMemory, error) {
	s, err := reserveAddressSpace(limit)
	return &linearMemory{space: s, limit: limit, reservedBytes: taken, budget: b}, err
}

// Allocate implements experimental.MemoryAllocator. wazero calls it once, during instantiation.
func (m *linearMemory) Allocate(uint64, uint64) experimental.LinearMemory { return m }

// Reallocate grows the memory to size bytes, or returns nil, which makes the guest's memory.grow fail.
func (m *linearMemory) Reallocate(size uint64) []byte {
	n := int64(size)
	if n > m.limit-m.hostReservedBytes {
		m.denialReason = fmt.Sprintf("requested %d KiB of memory, but limits.memory is %d KiB", n>>10, m.limit>>10)
		return nil
	}
	if more := n - m.reservedBytes - m.suspendedBytes; more > 0 {
		if !m.budget.reserve(more) {
			m.denialReason = fmt.Sprintf("requested %d KiB of memory, but %v", n>>10, ErrMemory)
			return nil
		}
		m.reservedBytes += more
	}
	b, err := m.space.grow(n)
	if err != nil {
		m.denialReason = fmt.Sprintf("requested %d KiB of memory, but allocation failed: %v", n>>10, err)
		return nil
	}
	m.size, m.peakSize = n, max(m.peakSize, n)
	return b
}

// trimReservation returns reserved memory that exceeds both need and the peak size to the budget.
func (m *linearMemory) trimReservation(need int64) {
	if spare := m.reservedBytes - max(m.peakSize, need); spare > 0 {
		m.reservedBytes -= spare
		m.budget.release(spare)
	}
}

// suspend lowers the reservation of an idle instance to the bytes that it really holds. Most of its memory is the
// image's, which is charged already, and it cannot write to that until resume.
func (m *linearMemory) suspend(held int64) {
	if spare := m.reservedBytes - held; spare > 0 {
		m.reservedBytes, m.suspendedBytes = held, spare
		m.budget.release(spare)
	}
}

// resume reserves again what suspend has released, and reports whether that was possible.
func (m *linearMemory) resume() bool {
	if m.suspendedBytes > 0 && !m.budget.reserve(m.suspendedBytes) {
		return false
	}
	m.reservedBytes, m.suspendedBytes = m.reservedBytes+m.suspendedBytes, 0
	return true
}

// Free does nothing, because host functions may still be using the memory. release frees it later.
func (m *linearMemory) Free() {}

// release unmaps the memory and returns it to the budget. The instance must not run afterwards.
func (m *linearMemory) release() {
	m.space.release()
	m.budget.release(m.reservedBytes)
}
