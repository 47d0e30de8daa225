package objectmove

import "github.com/perigee-edge/perigee/storage/store"

// LatestCopy returns the cell that would own an object if snapshots of all cells were restored. It takes the object's rows and
// the store.Ownership.Clock of each cell.
func LatestCopy(rows map[uint16]store.Owner, clocks map[uint16]uint64) uint16 {
	var directory uint16
	states := map[uint16]store.Ownership{}
	for cell, o := range rows {
		directory, states[cell] = o.Directory, store.Ownership{Clock: clocks[cell], Forked: true}
	}
	if clock, exists := clocks[directory]; exists {
		states[directory] = store.Ownership{Clock: clock, Forked: true}
	}
	winner, _ := chooseOwner(directory, rows, states)
	return winner
}
