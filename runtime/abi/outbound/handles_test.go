package outbound

import "testing"

func TestHandlesWrapAroundAndSkipOpenRequests(t *testing.T) {
	c := &Call{lastHandle: maxHandle, firstDescriptor: 1 << 30, exchanges: map[uint32]*exchange{1: {}, 1<<30 + 2: {}}}
	if got := c.nextHandle(); got != 3 {
		t.Errorf("got handle %d, want 3", got)
	}
}
