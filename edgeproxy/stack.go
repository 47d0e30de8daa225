package edgeproxy

// requestStackBytes is the stack space that a request needs, with some margin.
const requestStackBytes = 12 << 10

// growStack grows the stack of the goroutine that HTTP/2 and HTTP/3 start for each request. The runtime doubles a full
// stack by copying it and adjusting every frame, which took a fifth of the CPU time of a cheap request. Calling a
// function with one large frame grows the stack once, while there is little to copy. All callers pass false, so the
// space is never zeroed.
//
//go:noinline
func growStack(use bool) (sum byte) {
	if use {
		var buf [requestStackBytes]byte
		for i := range buf {
			sum += buf[i] + byte(i)
		}
	}
	return sum
}
