package edgeproxy

// requestStack is the stack space that a request needs, with some margin.
const requestStack = 12 << 10

// growStack grows the stack of the goroutine that HTTP/2 and HTTP/3 start for each request. The runtime doubles a full
// stack by copying it and adjusting every frame, which took a fifth of the CPU time of a cheap request. Calling a
// function with one large frame grows the stack once, while there is little to copy. All callers pass false, so the
// space is never zeroed.
//
//go:noinline
func growStack(use bool) (sum byte) {
	if use {
		var room [requestStack]byte
		for i := range room {
			sum += room[i] + byte(i)
		}
	}
	return sum
}
