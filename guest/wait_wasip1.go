package guest

// waitUntil tells the host to keep the request running if the client disconnects. If answered is 1, it also completes
// the response.
//
//go:wasmimport perigee_handler wait_until
func waitUntil(answered uint32)

// deferredFuncs holds the functions passed to WaitUntil during this request.
var deferredFuncs []func()

// drainDeferredFuncs is set by WaitUntil. The indirection keeps other modules from importing wait_until, which gateways of the
// first release lack.
var drainDeferredFuncs func()

// WaitUntil schedules f to run after the response has been sent, and keeps the request alive until f returns. The
// client does not wait for it. After this call, a client disconnect no longer cancels the request, so a webhook is
// fully processed even if its sender hangs up. The work must finish within limits.timeout of the end of the response or
// the disconnect, and counts towards the function's usage. Functions run in the order in which they were added. Call
// WaitUntil from the handler's goroutine. For a WebSocket, and with isolation = "server" or "single", f starts at
// once in a goroutine.
func WaitUntil(f func()) {
	if residentWork != nil {
		residentWork.Go(f)
		return
	}
	if drainDeferredFuncs == nil {
		waitUntil(0)
		drainDeferredFuncs = func() {
			waitUntil(1)
			for len(deferredFuncs) > 0 { // the functions may call WaitUntil again
				f := deferredFuncs[0]
				deferredFuncs = deferredFuncs[1:]
				f()
			}
			drainDeferredFuncs = nil
		}
	}
	deferredFuncs = append(deferredFuncs, f)
}

// runDeferred runs the functions passed to WaitUntil.
func runDeferred() {
	if drainDeferredFuncs != nil {
		drainDeferredFuncs()
	}
}
