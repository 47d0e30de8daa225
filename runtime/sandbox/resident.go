package sandbox

// RenewFuel lets an instance that handles many events in one call use another fuel units from now on. With 0, it has no
// limit. In the scheduler, it then ranks just behind new requests.
func (i *Instance) RenewFuel(fuel uint64) {
	if fuel > 0 {
		i.fuelLimit = int64(min(i.Fuel()+min(fuel, 1<<62), 1<<62))
	}
	i.timeSliceCount = 1
}

// Reserved returns the bytes of the memory budget that the instance holds, without those that the last
// ReservePrivatePages released.
func (i *Instance) Reserved() int64 {
	i.waitMu.Lock()
	defer i.waitMu.Unlock()
	return i.memory.reservedBytes + i.memory.suspendedBytes - i.sharedBytes + i.heapReservedBytes + i.stackReservedBytes + i.keptBytes
}

// Reserved returns the bytes of the memory budget that the module and its instances hold.
func (m *Module) Reserved() int64 { return m.memoryAccount.heldBytes() }

// Reserve takes bytes from the module's share of the memory budget until Release, and reports whether they were
// available. Both methods may be called after Close.
func (m *Module) Reserve(bytes int64) bool { return m.memoryAccount.reserve(bytes) }

// Release returns bytes that Reserve has taken.
func (m *Module) Release(bytes int64) { m.memoryAccount.release(bytes) }

// ReservePrivatePages sets the instance's reservation to the pages that it does not share with its image, until the end of
// the next Await. If the guest has written to further pages before that, and the budget has no room, the reservation stays.
func (i *Instance) ReservePrivatePages() {
	if m := i.memory; m.suspendedBytes > 0 && i.claim(wakeClaim, m.suspendedBytes).acquireNow() {
		m.resume()
	}
	i.waitMu.Lock()
	defer i.waitMu.Unlock()
	i.suspend()
	i.sharedBytes = i.memory.suspendedBytes
}
