package sandbox

// Attach gives a shared instance host state that lives as long as the instance does. Its Close method is called when
// the instance is discarded, and must not block.
func (i *Instance) Attach(state interface{ Close() }) { i.attached = state }

// Attached returns the value given to Attach, or nil.
func (i *Instance) Attached() any { return i.attached }

// Keep reserves host memory like TakeBeside, but until the instance is discarded. It lowers MemoryLimit.
func (i *Instance) Keep(bytes int64) bool {
	m := i.memory
	if m.size+m.hostReservedBytes+bytes > m.limit || !i.reserveForHost(bytes) {
		return false
	}
	m.limit -= bytes
	i.keptBytes += bytes
	return true
}

// NearMemoryLimit reports whether the instance was denied memory, or has used three quarters of the room that it had
// when it was created. Linear memory never shrinks, so a later request might fail on it and succeed on a new instance.
func (i *Instance) NearMemoryLimit() bool {
	m := i.memory
	return m.denialReason != "" || m.limit-m.size < (i.module.options.Memory-i.module.image.size)/4
}

// releaseAttached closes the attached state and returns the memory reserved by Keep.
func (i *Instance) releaseAttached() {
	if i.attached != nil {
		i.attached.Close()
	}
	if i.keptBytes > 0 {
		i.module.memoryAccount.release(i.keptBytes)
	}
	i.attached, i.keptBytes = nil, 0
}
