package abi

import "fmt"

// unmeteredBufferBytes is the size up to which a buffered body does not count against the memory budget.
const unmeteredBufferBytes = 64 << 10

// appendBuffered appends p to a buffered body. For a large body, it calls take to reserve the additional memory.
func appendBuffered(body, p []byte, take func(bytes int64) bool) ([]byte, error) {
	need := len(body) + len(p)
	if need <= cap(body) || need <= unmeteredBufferBytes {
		return append(body, p...), nil
	}
	room := max(need, 2*cap(body))
	more := room
	if cap(body) > unmeteredBufferBytes {
		more -= cap(body)
	}
	if take != nil && !take(int64(more)) {
		return nil, &GuestError{Kind: Memory, Limit: LimitNodeMemory,
			Detail: fmt.Sprintf("cannot buffer a body of more than %d KiB: the node's memory budget, or this function's share of it, is exhausted", len(body)>>10)}
	}
	return append(append(make([]byte, 0, room), body...), p...), nil
}
