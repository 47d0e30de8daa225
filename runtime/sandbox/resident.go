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

// Reserve takes bytes from the module's share of the memory budget until Release, and reports whether they were
// available. Both methods may be called after Close.
func (m *Module) Reserve(bytes int64) bool { return m.memoryBudget.reserve(bytes) }

// Release returns bytes that Reserve has taken.
func (m *Module) Release(bytes int64) { m.memoryBudget.release(bytes) }
