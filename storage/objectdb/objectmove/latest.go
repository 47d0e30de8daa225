package objectmove

import "github.com/perigee-edge/perigee/storage/store"

// LatestCopy returns the cell that would own an object if snapshots of all cells were restored. It takes the object's rows and
// the store.Ownership.Clock of each cell.
func LatestCopy(rows map[uint16]store.Owner, clocks map[uint16]uint64) uint16 {
	var birth uint16
	states := map[uint16]store.Ownership{}
	for cell, o := range rows {
		birth, states[cell] = o.Birth, store.Ownership{Clock: clocks[cell], Forked: true}
	}
	if clock, exists := clocks[birth]; exists {
		states[birth] = store.Ownership{Clock: clock, Forked: true}
	}
	winner, _ := chooseOwner(birth, rows, states)
	return winner
}
