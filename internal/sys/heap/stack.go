package heap

// requestStackBytes is the stack space that a request needs, with some margin.
const requestStackBytes = 12 << 10

// GrowStack grows the stack of a goroutine that was started for one request. The runtime doubles a full stack by
// copying it and adjusting every frame, which can take a fifth of the CPU time of a cheap request. Calling a function
// with one large frame grows the stack once, while there is little to copy.
func GrowStack() { largeFrame(false, false) }

// GrowStackForCallee is GrowStack for a request from another function. That needs more room, because each lookup in its
// context recurses through the caller's too.
func GrowStackForCallee() { largeFrame(false, true) }

// largeFrame is never called with use, so its frame is never zeroed.
//
//go:noinline
func largeFrame(use, twice bool) (sum byte) {
	if twice {
		sum = largeFrame(use, false)
	}
	if use {
		var buf [requestStackBytes]byte
		for i := range buf {
			sum += buf[i] + byte(i)
		}
	}
	return sum
}
