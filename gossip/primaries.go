package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// maxMarkers limits the markers of deleted groups for one name. A node that has missed more sets its replica aside.
const maxMarkers = 8

// claimant identifies the Primary records of a function that replace each other.
type claimant struct {
	node perigee.NodeID
	cell uint16
}

func claimantOf(e *recordEntry) claimant { return claimant{e.signer.ID, e.body.(*record.Primary).Cell} }

// reduceStoragePrimaryClaims returns each node's latest claim to be the primary for a function's storage, and for each of its
// further cells. Claims are sorted by descending number, then by node name. Timestamps cannot break ties, because they change
// when a primary announces its standby.
func reduceStoragePrimaryClaims(all map[string][]*recordEntry, auth *authState) (primaries map[string][]*perigee.Primary, cells map[perigee.CellKey][]*perigee.Primary) {
	primaries, cells = make(map[string][]*perigee.Primary, len(all)), map[perigee.CellKey][]*perigee.Primary{}
	for function, list := range all {
		said, deleted := map[claimant]bool{}, deletedCellsBelow(list, auth)
		claims, _ := splitPrimaryRecords(list, auth)
		for _, e := range slices.Backward(claims) {
			if said[claimantOf(e)] || auth.checkAuthorized(e) != nil {
				continue
			}
			said[claimantOf(e)] = true
			h, claim := e.body.(*record.Primary), primaryOf(e)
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

// reduceDeletedGroups returns Desired.DeletedGroups.
func reduceDeletedGroups(all map[string][]*recordEntry, auth *authState) map[string][]*perigee.Primary {
	deleted := map[string][]*perigee.Primary{}
	for function, list := range all {
		_, markers := splitPrimaryRecords(list, auth)
		for _, e := range markers {
			deleted[function] = append(deleted[function], primaryOf(e))
		}
	}
	return deleted
}

// splitPrimaryRecords returns the claims that no marker has replaced, and one marker for each of the latest deleted groups, with
// the highest number first.
func splitPrimaryRecords(list []*recordEntry, auth *authState) (claims, markers []*recordEntry) {
	if !slices.ContainsFunc(list, isMarker) {
		return list, nil
	}

	for _, e := range list {
		if isMarker(e) && auth.checkAuthorized(e) == nil {
			markers = append(markers, e)
		}
	}
	slices.SortStableFunc(markers, func(a, b *recordEntry) int { return cmp.Compare(primaryNumber(b), primaryNumber(a)) })
	markers = slices.CompactFunc(markers, func(a, b *recordEntry) bool { return primaryNumber(a) == primaryNumber(b) })

	for _, e := range list {
		replaced := len(markers) > 0 && claimantOf(e).cell == 0 && primaryNumber(e) <= primaryNumber(markers[0])
		if !isMarker(e) && !replaced {
			claims = append(claims, e)
		}
	}
	return claims, markers[:min(len(markers), maxMarkers)]
}

func isMarker(e *recordEntry) bool { return e.body.(*record.Primary).ClosedAt != 0 }

func primaryNumber(e *recordEntry) uint64 { return e.body.(*record.Primary).Number }

func primaryOf(e *recordEntry) *perigee.Primary {
	h := e.body.(*record.Primary)
	return &perigee.Primary{
		Node:     e.signer.ID,
		Number:   h.Number,
		Standby:  h.Standby,
		Since:    e.rec.HLC.Time().UTC(),
		Cells:    h.Cells,
		ClosedAt: h.ClosedAt,
	}
}

func insertClaim(claims []*perigee.Primary, h *perigee.Primary) []*perigee.Primary {
	at, _ := slices.BinarySearchFunc(claims, h, func(a, b *perigee.Primary) int {
		return cmp.Or(cmp.Compare(b.Number, a.Number), cmp.Compare(a.Node, b.Node))
	})
	return slices.Insert(claims, at, h)
}

// deletedCellsBelow returns the highest CellRegistry.DeletedBelow in a function's Primary records.
func deletedCellsBelow(list []*recordEntry, auth *authState) (number uint64) {
	for _, e := range list {
		if r := e.body.(*record.Primary).Cells; r != nil && r.DeletedBelow > number && auth.checkAuthorized(e) == nil {
			number = r.DeletedBelow
		}
	}
	return number
}

// obsoleteClaims returns the Primary records of a function that were overwritten, or whose group was deleted.
func obsoleteClaims(list []*recordEntry, auth *authState) []*recordEntry {
	claims, markers := splitPrimaryRecords(list, auth)
	gone, deleted := supersededEntries(claims, auth, claimantOf), deletedCellsBelow(list, auth)
	if len(claims)+len(markers) < len(list) {
		gone = append(gone, excludeEntries(list, slices.Concat(claims, markers))...)
	}

	for _, e := range claims {
		if h := e.body.(*record.Primary); h.Cell != 0 && h.Number < deleted && !slices.Contains(gone, e) {
			gone = append(gone, e)
		}
	}
	return gone
}

func validateCells(h *record.Primary) error {
	if h.Cell != 0 && h.Cells != nil {
		return errors.New("only the primary of cell 0 may list a function's cells")
	}
	if h.ClosedAt != 0 && (h.Cell != 0 || len(h.Cells.All()) > 0) {
		return errors.New("only a cell 0 without further cells may be marked as deleted")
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
