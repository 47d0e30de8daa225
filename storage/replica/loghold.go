package replica

import (
	"math"
	"slices"
)

const (
	// maxStalledLog replaces maxLog for a LogHold whose reader makes no progress.
	maxStalledLog = 256 << 20
	// maxErasureWaits is how many times erasureDelay a LogHold, or a member that is catching up, can postpone the erasure of deleted data.
	maxErasureWaits = 600
)

// LogHold keeps the log for a reader outside the group, such as a backup. It never delays a write: once the reader is
// too far behind, the log is compacted anyway and the hold lapses until its next Move.
type LogHold struct {
	g *Group

	// Only the group's goroutine uses the remaining fields.
	after uint64
	limit int
}

// HoldLog keeps the entries that the log has now, and all later ones. The caller must release the hold.
func (g *Group) HoldLog() *LogHold {
	h := &LogHold{g: g}
	h.Move(0)
	return h
}

// Move keeps the entries after an index, as far as the log still has them.
func (h *LogHold) Move(index uint64) {
	h.change(func(g *Group) {
		if !slices.Contains(g.logHolds, h) {
			g.logHolds = append(g.logHolds, h)
		}
		h.after, h.limit = max(index, g.state.Compacted), maxLog
	})
}

// Tighten lowers the limit of the hold until the next Move.
func (h *LogHold) Tighten() { h.change(func(*Group) { h.limit = maxStalledLog }) }

// Release ends the hold until the next Move.
func (h *LogHold) Release() {
	h.change(func(g *Group) {
		g.logHolds = slices.DeleteFunc(g.logHolds, func(other *LogHold) bool { return other == h })
	})
}

func (h *LogHold) change(apply func(*Group)) {
	g := h.g
	g.enqueue(func() {
		before := g.heldAfter()
		apply(g)

		freed := before < g.state.Applied && before < g.heldAfter()
		asleep := g.ticker == nil && g.node != nil
		if freed && asleep && g.isLeader() {
			g.wake() // all members delete the entries when they go to sleep again
		}
	})
}

// heldAfter returns the last index that no LogHold needs.
func (g *Group) heldAfter() uint64 {
	held := uint64(math.MaxUint64)
	for _, h := range g.logHolds {
		if h.after >= g.state.Compacted {
			held = min(held, h.after)
		}
	}
	return held
}

// isHeld reports whether a LogHold keeps an entry, given the cost of the log from there on.
func (g *Group) isHeld(index uint64, cost int) bool {
	return slices.ContainsFunc(g.logHolds, func(h *LogHold) bool { return h.after >= g.state.Compacted && index > h.after && cost <= h.limit })
}
