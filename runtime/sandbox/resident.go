package sandbox

// RenewFuel lets an instance that handles many events in one call use another fuel units from now on. With 0, it has no
// limit. In the scheduler, it then ranks just behind new requests.
func (i *Instance) RenewFuel(fuel uint64) {
	if fuel > 0 {
		i.fuelLimit = int64(min(i.Fuel()+min(fuel, 1<<62), 1<<62))
	}
	i.timeSliceCount = 1
}

// Reserved returns the bytes of the memory budget that the instance holds.
func (i *Instance) Reserved() int64 {
	return i.memory.reservedBytes + i.heapReservedBytes + i.stackReservedBytes + i.keptBytes
}

// Reserved returns the bytes of the memory budget that the module and its instances hold.
func (m *Module) Reserved() int64 { return m.memoryBudget.totalBytes - m.memoryBudget.freeBytes() }

// Reserve takes bytes from the module's share of the memory budget until Release, and reports whether they were
// available. Both methods may be called after Close.
func (m *Module) Reserve(bytes int64) bool { return m.memoryBudget.reserve(bytes) }

// Release returns bytes that Reserve has taken.
func (m *Module) Release(bytes int64) { m.memoryBudget.release(bytes) }

// ReservePrivatePages sets the instance's reservation to the pages that it does not share with its image. The guest can write
// to further pages unnoticed, so the caller repeats it. If the budget has no room for those, the reservation stays.
func (i *Instance) ReservePrivatePages() {
	m, t := i.memory, i.module.engine.dirtyPages
	if t == nil || !i.image.takenAfterInit {
		return
	}
	b, err := m.space.grow(m.size)
	if err != nil {
		return
	}
	private, err := t.privateBytes(b)
	if err != nil {
		return
	}
	total := m.reservedBytes + m.suspendedBytes
	held := min(private+idleInstanceOverheadBytes, total)
	if more := held - m.reservedBytes; more > 0 && !m.budget.reserve(more) {
		return
	} else if more < 0 {
		m.budget.release(-more)
	}
	m.reservedBytes, m.suspendedBytes = held, total-held
}
