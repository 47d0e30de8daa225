package flow

import "testing"

func TestGrowingReceiveWindowsCannotUseMemoryReservedForNewConnections(t *testing.T) {
	b := NewBudget(90)
	first, second := b.Open(), b.Open()
	if !first.Grow(60) || first.Grow(1) || second.Grow(1) {
		t.Error("growth is not limited to two thirds of the budget")
	}
	if !second.Take(30) || second.Take(1) {
		t.Error("the last third is not available, or the budget is exceeded")
	}
	first.Close()
	first.Close()
	if first.Take(1) || b.Used() != 30 {
		t.Errorf("after closing an account, %d bytes are used, want 30", b.Used())
	}
}
