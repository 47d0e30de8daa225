package wasihttp

import "github.com/perigee-edge/perigee/runtime/host/hostcall"

// watchRejections implements instance.rejected(root, offset, always) for runtime/lang/engine/rejections.js. It returns whether
// always is 1 or the instance is resident. If so, the engine's next timer fires once its Set of unhandled rejections has an entry.
// root is the address of the pointer to the Set, which the garbage collector may move, and offset locates the size within it.
//
// The engine polls only when no microtask is left, which is when a rejection counts as unhandled. A turn without one runs no
// additional guest code.
func watchRejections(c *Call, call *hostcall.Call) (any, error) {
	root, offset := uint64(call.Int(0)), uint64(call.Int(1))
	m := mailboxOf(call.Context())
	isResident := m != nil && m.Resident()
	if !isResident && call.Int(2) != 1 {
		return false, nil
	}
	never := make(chan struct{}) // The Set cannot change while the guest waits.
	c.hostCalls.nextTimer = func() pollEvent {
		if c.getUint32(c.getUint32(root)+offset) == 0 {
			return pollEvent{recheck: never, internal: true}
		}
		return pollEvent{internal: true}
	}
	return true, nil
}
