package sandbox

import (
	"fmt"

	"github.com/tetratelabs/wazero/experimental"
)

// linearMemory is the linear memory of one instance. It reserves address space up to its limit and makes pages
// accessible as the guest grows, so it never moves. The request owns it, because wazero would free it while host
// functions are still using it.
type linearMemory struct {
	space             addressSpace
	limit             int64
	size              int64                  // current size in bytes
	reservedBytes     int64                  // bytes reserved from the budget; at least the peak size, unless suspended
	suspendedBytes    int64                  // bytes returned to the budget until resume
	peakSize          int64                  // peak size in bytes
	hostReservedBytes int64                  // bytes reserved by TakeBeside, which count against limit
	reserve           func(bytes int64) bool // reserves memory for growth
	onShortage        func()                 // see Instance.OnShortage; may be nil
	denialReason      string                 // the reason that memory.grow failed, or "" if it has not failed

	onGrowth   func(memory []byte, room int64) // Options.OnGrowth
	imageBytes int64                           // the size up to which growth only restores the image
}

// newLinearMemory reserves limit bytes of address space. The caller has already reserved taken bytes.
func newLinearMemory(limit, taken int64, reserve func(int64) bool) (*linearMemory, error) {
	s, err := reserveAddressSpace(limit)
	return &linearMemory{space: s, limit: limit, reservedBytes: taken, reserve: reserve}, err
}

// Allocate implements experimental.MemoryAllocator. wazero calls it once, during instantiation.
func (m *linearMemory) Allocate(uint64, uint64) experimental.LinearMemory { return m }

// Reallocate grows the memory to size bytes, or returns nil, which makes the guest's memory.grow fail.
func (m *linearMemory) Reallocate(size uint64) []byte {
	b := m.resize(int64(size))
	switch {
	case m.onGrowth == nil || int64(size) <= m.imageBytes:
	case b != nil:
		m.onGrowth(b, m.room())
	default:
		unchanged, _ := m.space.grow(m.size) // nil after an error
		m.onGrowth(unchanged, 0)
	}
	return b
}

func (m *linearMemory) room() int64 { return max(0, m.limit-m.hostReservedBytes-m.size) }

func (m *linearMemory) resize(n int64) []byte {
	if n > m.limit-m.hostReservedBytes {
		m.denialReason = fmt.Sprintf("requested %d KiB of memory, but limits.memory is %d KiB", n>>10, m.limit>>10)
		return nil
	}
	if more := n - m.reservedBytes - m.suspendedBytes; more > 0 {
		if !m.reserve(more) {
			m.noteShortage(fmt.Sprintf("requested %d KiB of memory", n>>10))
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

// noteShortage records that the node's budget has refused a demand.
func (m *linearMemory) noteShortage(demand string) {
	m.denialReason = fmt.Sprintf("%s, but %v", demand, ErrMemory)
	if m.onShortage != nil {
		m.onShortage()
	}
}

// trimReservation gives up reserved memory that exceeds both need and the peak size. The caller releases the result.
func (m *linearMemory) trimReservation(need int64) (spare int64) {
	spare = max(0, m.reservedBytes-max(m.peakSize, need))
	m.reservedBytes -= spare
	return spare
}

// suspend lowers the reservation of an idle or waiting instance to the bytes that it really holds. Most of its memory is the
// image's, which is charged already, and it cannot write to that until resume. The caller releases the result.
func (m *linearMemory) suspend(held int64) (spare int64) {
	spare = max(0, m.reservedBytes-held)
	m.reservedBytes -= spare
	m.suspendedBytes += spare
	return spare
}

// resume undoes suspend, after the caller has reserved suspendedBytes.
func (m *linearMemory) resume() {
	m.reservedBytes, m.suspendedBytes = m.reservedBytes+m.suspendedBytes, 0
}

// Free does nothing, because host functions may still be using the memory. release frees it later.
func (m *linearMemory) Free() {}

// release unmaps the memory. The instance must not run afterwards.
func (m *linearMemory) release() { m.space.release() }
