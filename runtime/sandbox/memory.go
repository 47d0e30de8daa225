package sandbox

import (
	"fmt"
	"sync"

	"github.com/tetratelabs/wazero/experimental"
)

// budget tracks the guest memory available to a node, or one module's share of it.
type budget struct {
	size  int64
	of    *budget           // the parent budget, or nil for the node's budget
	taken func(delta int64) // called with each change

	dropIdle func(need int64) // evicts idle instances to make need bytes available

	mu   sync.Mutex // guards free and dead
	free int64
	dead map[*budget]int64 // bytes per share awaiting garbage collection; only in the node's budget
}

func newBudget(size int64, taken func(delta int64), dropIdle func(need int64)) *budget {
	return &budget{size: size, taken: taken, dropIdle: dropIdle, free: size, dead: map[*budget]int64{}}
}

// share returns a budget for one module. It is three quarters of b, so that no module can starve the others.
func (b *budget) share(dropIdle func(need int64)) *budget {
	s := newBudget(b.size-b.size/4, func(int64) {}, dropIdle)
	s.of = b
	return s
}

// take reserves n bytes, evicting idle instances if necessary, and reports whether it succeeded.
func (b *budget) take(n int64) bool {
	if !b.try(n) {
		b.dropIdle(n)
		if !b.try(n) {
			return false
		}
	}
	if b.of == nil || b.of.take(n) {
		return true
	}
	b.put(n)
	return false
}

func (b *budget) try(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n > b.free {
		return false
	}
	b.free -= n
	b.taken(n)
	return true
}

func (b *budget) left() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.free
}

func (b *budget) put(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += n
	b.taken(-n)
}

func (b *budget) give(n int64) {
	b.put(n)
	if b.of != nil {
		b.of.give(n)
	}
}

// memory is the linear memory of one instance. It reserves address space up to its limit and makes pages accessible as
// the guest grows, so it never moves. The request owns it, because wazero would free it while host functions are still
// using it.
type memory struct {
	space  space
	limit  int64
	size   int64   // current size in bytes
	taken  int64   // bytes reserved from the budget; at least the peak size
	most   int64   // peak size in bytes
	beside int64   // bytes reserved by TakeBeside, which count against limit
	budget *budget // the module's budget
	denied string  // why the guest was denied growth; "" if it never was
}

// newMemory reserves limit bytes of address space. The caller has already reserved taken bytes from b.
func newMemory(limit, taken int64, b *budget) (*memory, error) {
	s, err := reserve(limit)
	return &memory{space: s, limit: limit, taken: taken, budget: b}, err
}

// Allocate is called once, when the instance is made.
func (m *memory) Allocate(uint64, uint64) experimental.LinearMemory { return m }

// Reallocate grows the memory to size bytes, or returns nil: for the guest, memory.grow fails.
func (m *memory) Reallocate(size uint64) []byte {
	n := int64(size)
	if n > m.limit-m.beside {
		m.denied = fmt.Sprintf("requested %d KiB of memory, but limits.memory is %d KiB", n>>10, m.limit>>10)
		return nil
	}
	if more := n - m.taken; more > 0 {
		if !m.budget.take(more) {
			m.denied = fmt.Sprintf("requested %d KiB of memory, but %v", n>>10, ErrMemory)
			return nil
		}
		m.taken = n
	}
	b, err := m.space.grow(n)
	if err != nil {
		m.denied = fmt.Sprintf("requested %d KiB of memory, but allocation failed: %v", n>>10, err)
		return nil
	}
	m.size, m.most = n, max(m.most, n)
	return b
}

// trimReservation returns reserved memory that exceeds both need and the peak size to the budget.
func (m *memory) trimReservation(need int64) {
	if spare := m.taken - max(m.most, need); spare > 0 {
		m.taken -= spare
		m.budget.give(spare)
	}
}

// Free does nothing: see release.
func (m *memory) Free() {}

// release unmaps the memory and returns it to the budget. The instance must not run afterwards.
func (m *memory) release() {
	m.space.release()
	m.budget.give(m.taken)
}
