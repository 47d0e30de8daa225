package objectmove

import (
	"maps"
	"slices"

	"github.com/perigee-edge/perigee/storage/store"
)

// decide chooses the owner of an object from its rows and the states of all cells. It returns the arguments of OpCorrect by
// cell. If only some of them are applied, the next decision chooses the same owner.
func decide(rows map[uint16]store.Owner, states map[uint16]store.Ownership, generation uint64) map[uint16]store.Owner {
	// All rows name the same object and directory. As a correction, unlisted deletes a cell's row.
	var unlisted store.Owner
	for _, o := range rows {
		unlisted = store.Owner{Object: o.Object, Directory: o.Directory}
	}
	directory, corrections := unlisted.Directory, map[uint16]store.Owner{}
	winner, epoch := chooseOwner(directory, rows, states)

	// An earlier copy may be the only one in the backups. So it is sealed as by the move that its cell has lost, and released as
	// usual. The lowest epoch that such a move can have had ranks it below all later copies.
	sealedAfter := func(previous uint64) store.Owner {
		return store.Owner{
			Object:        unlisted.Object,
			Directory:     directory,
			State:         store.Sealed,
			Epoch:         previous + 1,
			Location:      winner,
			LocationEpoch: epoch,
		}
	}

	// No other cell may keep a row that competes with the winner's.
	for cell, o := range rows {
		switch {
		case cell == winner:
		case o.State == store.Owned && o.Epoch < epoch && states[cell].Forked: // Forked: the cell may have lost commits
			corrections[cell] = sealedAfter(o.Epoch)
		case o.State == store.Owned || (o.State == store.Sealed && o.Epoch > epoch):
			corrections[cell] = unlisted
		}
	}

	switch row := rows[winner]; row.State {
	case store.Away: // no copy is left
		corrections[directory] = unlisted
	case store.Sealed: // the latest copy was given away, so its cell takes it back
		epoch = generation // the new generation exceeds every epoch that a cell has issued
		row.State, row.Epoch = store.Owned, epoch
		corrections[winner] = row
	}
	if winner == directory {
		return corrections
	}

	// The directory is the object's directory, and must point to the winner.
	entry := unlisted
	entry.State, entry.Location, entry.LocationEpoch = store.Away, winner, epoch
	present := rows[directory]
	if _, deleted := corrections[directory]; present.State == store.Sealed && !deleted {
		entry.State = store.Sealed
	}

	// The directory has lost the move and still takes itself for the owner. Its copy is sealed just above the epoch that
	// chooseOwner gave it, but not above the winner's.
	if !present.HasLeft() {
		entry = sealedAfter(min(max(present.Epoch, states[directory].Clock), epoch-1))
	}
	if entry.State != present.State || entry.Location != present.Location || entry.LocationEpoch != present.LocationEpoch {
		corrections[directory] = entry
	}
	return corrections
}

// chooseOwner returns the cell with the latest copy of an object, or else its directory.
func chooseOwner(directory uint16, rows map[uint16]store.Owner, states map[uint16]store.Ownership) (winner uint16, epoch uint64) {
	winner = directory
	owned := false
	// A directory that owns the object has seen the end of every move up to its clock. So such copies are leftovers, possibly
	// of an object that was deleted and forgotten. A later copy is from a move that the directory has lost.
	if state, exists := states[directory]; exists && !rows[directory].HasLeft() {
		epoch, owned = max(state.Clock, rows[directory].Epoch), true
		if !state.Forked {
			return directory, epoch
		}
	}
	for _, cell := range slices.Sorted(maps.Keys(rows)) {
		switch o := rows[cell]; {
		case o.State == store.Away:
		case o.State == store.Owned && !states[cell].Forked: // it is serving the object
			return cell, o.Epoch
		case o.Epoch > epoch, o.Epoch == epoch && o.State == store.Owned && !owned:
			winner, epoch, owned = cell, o.Epoch, o.State == store.Owned
		}
	}
	return winner, epoch
}

// isLost reports whether a row places an object in a forked or missing cell, and no copy is as late as that move.
func isLost(rows map[uint16]store.Owner, states map[uint16]store.Ownership) bool {
	for _, o := range rows {
		state, exists := states[o.Location]
		_, epoch := chooseOwner(o.Directory, rows, states)
		if o.LocationEpoch > epoch && (state.Forked || !exists) {
			return true
		}
	}
	return false
}

// isSetBack reports whether an object continues without the writes of a cell that it had moved to. Either that cell has lost
// the move, or it has come back after an earlier reconciliation gave the object to another cell.
func isSetBack(rows map[uint16]store.Owner, states map[uint16]store.Ownership, before map[uint16]*Response) bool {
	for cell, o := range rows {
		winner, _ := chooseOwner(o.Directory, rows, states)
		if states[winner].Forked { // both are from a backup, which may have been taken during the move
			continue
		}

		takenBack := cell == winner && o.State == store.Sealed && states[o.Peer].Forked
		losesObject := cell != winner && o.State == store.Owned
		overtaken := losesObject && before[winner] != nil && before[cell].State.Generation < before[winner].State.Generation
		if takenBack || overtaken {
			return true
		}
	}
	return isLost(rows, states)
}
