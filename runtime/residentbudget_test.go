package runtime

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

// Handshakes are refused while the budget is crowded, which leaves memory for the messages of open sockets.
func TestResidentBudgetIsCrowdedInLastEighthOfRevisionShare(t *testing.T) {
	b := residentBudget{&Runtime{config: Config{MemoryBudget: 512 * perigee.MiB}}, &revision{}}
	b.count(168 << 20) // of 192 MiB for the revision, and 256 MiB for the node
	if b.crowded() {
		t.Error("the budget is crowded although an eighth of the revision's share is free")
	}
	b.count(1)
	if !b.crowded() || b.exceeded() {
		t.Errorf("in the last eighth: crowded = %v, exceeded = %v; want true, false", b.crowded(), b.exceeded())
	}
}
