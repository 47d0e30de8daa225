package reqctx

import "testing"

func TestCallersAreOrderedByArrivalOrLatestReply(t *testing.T) {
	var callers Callers[rune, int]
	for now, request := range "abcda" {
		callers.Add(request, now)
	}
	callers.Remove('c')
	callers.Remove('x')

	replyToB := func() {
		for c := range callers.LatestFirst() {
			if c.Request == 'b' {
				callers.Replied(c, 9)
				return
			}
		}
	}
	if n := testing.AllocsPerRun(10, replyToB); n > 0 {
		t.Errorf("finding a caller takes %v allocations, want none", n)
	}

	var order []rune
	for c := range callers.LatestFirst() {
		order = append(order, c.Request)
		if c.Request == 'b' && (c.Arrived != 1 || c.FreeSince != 9) {
			t.Errorf("b arrived at %d and is free since %d, want 1 and 9", c.Arrived, c.FreeSince)
		}
	}
	if string(order) != "bda" {
		t.Errorf("got the order %q, want bda", string(order))
	}
}
