package replica

import "math"

const (
	// maxHeldLog bounds the disk space that a LogHold takes. It is measured like retainedLog.
	maxHeldLog = 256 << 20
	// maxErasureWaits is how many times erasureDelay a LogHold can postpone the erasure of deleted data.
	maxErasureWaits = 600
)

// LogHold keeps the log for a reader outside the group, such as a backup. It never delays a write: once the reader is
// too far behind, the log is compacted anyway and the hold lapses until its next Move.
type LogHold struct{ g *Group }

// HoldLog keeps the entries that the log has now, and all later ones. The caller must release the hold.
func (g *Group) HoldLog() *LogHold {
	h := &LogHold{g}
	h.Move(0)
	return h
}

// Move keeps the entries after an index, as far as the log still has them.
func (h *LogHold) Move(index uint64) {
	h.change(func(g *Group) {
		if g.logHolds == nil {
			g.logHolds = map[*LogHold]uint64{}
		}
		g.logHolds[h] = max(index, g.state.Compacted)
	})
}

// Release ends the hold until the next Move.
func (h *LogHold) Release() { h.change(func(g *Group) { delete(g.logHolds, h) }) }

func (h *LogHold) change(apply func(*Group)) {
	g := h.g
	g.enqueue(func() {
		before := g.heldAfter()
		apply(g)
		freed := before < g.state.Applied && before < g.heldAfter()
		if freed && g.ticker == nil && g.node != nil && g.isLeader() {
			g.wake() // all members delete the entries when they go to sleep again
		}
	})
}

// heldAfter returns the last index that no LogHold needs.
func (g *Group) heldAfter() uint64 {
	held := uint64(math.MaxUint64)
	for _, index := range g.logHolds {
		if index >= g.state.Compacted {
			held = min(held, index)
		}
	}
	return held
}
