package abi

import "fmt"

// unmeteredBufferBytes is the size up to which a buffered body does not count against the memory budget.
const unmeteredBufferBytes = 64 << 10

// AppendBuffered appends p to a buffered body. For a large body, it calls reserveMemory to reserve the additional
// memory.
func AppendBuffered(body, p []byte, reserveMemory func(bytes int64) bool) ([]byte, error) {
	need := len(body) + len(p)
	if need <= cap(body) || need <= unmeteredBufferBytes {
		return append(body, p...), nil
	}
	newCap := max(need, 2*cap(body))
	extraBytes := newCap
	if cap(body) > unmeteredBufferBytes {
		extraBytes -= cap(body)
	}
	if reserveMemory != nil && !reserveMemory(int64(extraBytes)) {
		return nil, &GuestError{
			Kind:   Memory,
			Limit:  LimitNodeMemory,
			Detail: fmt.Sprintf("cannot buffer a body of more than %d KiB: the node's memory budget, or this function's share of it, is exhausted", len(body)>>10),
		}
	}
	return append(append(make([]byte, 0, newCap), body...), p...), nil
}
