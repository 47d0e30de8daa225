package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// claimant identifies the Home records of a function that replace each other.
type claimant struct {
	node perigee.NodeID
	cell uint16
}

func claimantOf(e *recordEntry) claimant { return claimant{e.signer.ID, e.body.(*record.Home).Cell} }

// reduceStoragePrimaryClaims returns each node's latest claim to be the primary for a function's storage, and for each of its
// further cells. Claims are sorted by descending number, then by node name. Timestamps cannot break ties, because they change
// when a primary announces its standby.
func reduceStoragePrimaryClaims(all map[string][]*recordEntry, auth *authState) (primaries map[string][]*perigee.Home, cells map[perigee.CellKey][]*perigee.Home) {
	primaries, cells = make(map[string][]*perigee.Home, len(all)), map[perigee.CellKey][]*perigee.Home{}
	for function, list := range all {
		said, deleted := map[claimant]bool{}, deletedCellsBelow(list, auth)
		for _, e := range slices.Backward(list) {
			if said[claimantOf(e)] || auth.checkAuthorized(e) != nil {
				continue
			}
			said[claimantOf(e)] = true
			h := e.body.(*record.Home)
			claim := &perigee.Home{
				Node:    e.signer.ID,
				Number:  h.Number,
				Standby: h.Standby,
				Since:   e.rec.HLC.Time().UTC(),
				Cells:   h.Cells,
			}
			if h.Cell == 0 {
				primaries[function] = insertClaim(primaries[function], claim)
			} else if h.Number >= deleted {
				key := perigee.CellKey{Function: function, Cell: h.Cell}
				cells[key] = insertClaim(cells[key], claim)
			}
		}
	}
	return primaries, cells
}

func insertClaim(claims []*perigee.Home, h *perigee.Home) []*perigee.Home {
	at, _ := slices.BinarySearchFunc(claims, h, func(a, b *perigee.Home) int {
		return cmp.Or(cmp.Compare(b.Number, a.Number), cmp.Compare(a.Node, b.Node))
	})
	return slices.Insert(claims, at, h)
}

// deletedCellsBelow returns the highest CellRegistry.DeletedBelow in a function's Home records.
func deletedCellsBelow(list []*recordEntry, auth *authState) (number uint64) {
	for _, e := range list {
		if r := e.body.(*record.Home).Cells; r != nil && r.DeletedBelow > number && auth.checkAuthorized(e) == nil {
			number = r.DeletedBelow
		}
	}
	return number
}

// obsoleteClaims returns the Home records of a function that were overwritten, or whose cell was deleted.
func obsoleteClaims(list []*recordEntry, auth *authState) []*recordEntry {
	gone, deleted := supersededEntries(list, auth, claimantOf), deletedCellsBelow(list, auth)
	for _, e := range list {
		if h := e.body.(*record.Home); h.Cell != 0 && h.Number < deleted && !slices.Contains(gone, e) {
			gone = append(gone, e)
		}
	}
	return gone
}

func validateCells(h *record.Home) error {
	if h.Cell != 0 && h.Cells != nil {
		return errors.New("only the primary of cell 0 may list a function's cells")
	}
	if n := len(h.Cells.All()); n > perigee.CellsPerJurisdiction { // a restore can add to MaxCells
		return fmt.Errorf("the function has %d cells, the limit is %d", n, perigee.CellsPerJurisdiction)
	}
	var previous uint16
	for _, c := range h.Cells.All() {
		if c.Number <= previous || len(c.Region) > maxTextFieldBytes {
			return fmt.Errorf("cell %d is out of order, or has an invalid region", c.Number)
		}
		if err := perigee.CheckLabel(string(c.Anchor)); err != nil {
			return fmt.Errorf("anchor of cell %d: %w", c.Number, err)
		}
		previous = c.Number
	}
	return nil
}
