package gossip

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// claimPrimary creates the record in which a node claims to be the primary of a function's state.
func (w *world) claimPrimary(node perigee.NodeID, function string, number uint64) []byte {
	w.t.Helper()
	return w.sign(string(node), nil, &record.Primary{Function: function, Number: number, Chain: w.chain(perigee.NodeClaims{ID: node, Region: "fra"})})
}

// The highest number wins, and the first node name breaks ties, regardless of arrival order. A node's earlier claims
// are garbage-collected.
func TestNodeWithHighestNumberedClaimIsStoragePrimary(t *testing.T) {
	w := newWorld(t)
	old, tie, later, again := w.claimPrimary("fra-1", "cart", 1), w.claimPrimary("ams-1", "cart", 1), w.claimPrimary("mad-1", "cart", 2), w.claimPrimary("fra-1", "cart", 1)
	revoked := w.sign("operator", nil, &record.Revoke{Node: "wdc-1"})
	raws := [][]byte{old, tie, later, w.claimPrimary("ams-1", "other", 9), revoked, w.claimPrimary("wdc-1", "cart", 7)}
	for range 2 {
		_, f := w.fold(raws...)
		var got []perigee.NodeID
		for _, h := range f.desired.Primaries["cart"] {
			got = append(got, h.Node)
		}
		if !slices.Equal(got, []perigee.NodeID{"mad-1", "ams-1", "fra-1"}) {
			t.Errorf("homes: %v", got)
		}
		slices.Reverse(raws)
	}
	s, f := w.fold(old, tie, again)
	if len(f.obsoleteRecords) != 1 || f.obsoleteRecords[0].id != record.ID(old) {
		t.Errorf("%d of %d records are obsolete", len(f.obsoleteRecords), len(s.storagePrimaryClaims["cart"]))
	}
	if f.desired.Primaries["cart"][0].Node != "ams-1" {
		t.Errorf("home: %v", f.desired.Primaries["cart"][0])
	}
	for _, bad := range []*record.Primary{{Function: "A", Number: 1}, {Function: "a"}, {Function: "a", Number: 1, Standby: "../x"}, {Function: "a", Number: 1}} {
		if bad.Number > 0 && bad.Standby == "" && bad.Function == "a" { // invalid only because it has no certificate chain
		} else {
			bad.Chain = w.chain(perigee.NodeClaims{ID: "fra-1", Region: "fra"})
		}
		if _, err := w.parser().parseUnverified(w.sign("fra-1", nil, bad)); err == nil {
			t.Errorf("%+v was taken", bad)
		}
	}
	if _, err := w.parser().parseUnverified(w.claimPrimary("fra-1", "a", 1)); err != nil {
		t.Error(err)
	}
}

func TestClaimsOfCellsLastUntilTheCellsAreDeleted(t *testing.T) {
	w := newWorld(t)
	claim := func(h record.Primary) []byte {
		h.Function, h.Chain = "chat", w.chain(perigee.NodeClaims{ID: "fra-1", Region: "fra"})
		return w.sign("fra-1", nil, &h)
	}
	list := func(cells ...perigee.Cell) *perigee.CellRegistry { return &perigee.CellRegistry{Cells: cells} }
	one := perigee.Cell{Number: 1, Anchor: "fra-1"}
	raws := [][]byte{claim(record.Primary{Number: 1, Cells: list(one)}), claim(record.Primary{Number: 5, Cell: 1}), claim(record.Primary{Number: 9, Cell: 2})}
	_, f := w.fold(raws...)
	if claims := f.desired.Primaries["chat"]; len(f.obsoleteRecords) > 0 || len(claims) != 1 || claims[0].Cells.Cells[0] != one || len(f.desired.CellPrimaries) != 2 {
		t.Errorf("homes %v, cells %v, %d obsolete records", claims, f.desired.CellPrimaries, len(f.obsoleteRecords))
	}
	_, f = w.fold(append(raws, claim(record.Primary{Number: 1, Cells: &perigee.CellRegistry{DeletedBelow: 9}}))...)
	if cells := f.desired.CellPrimaries; len(f.obsoleteRecords) != 2 || len(cells) != 1 || cells[perigee.CellKey{Function: "chat", Cell: 2}] == nil {
		t.Errorf("cells %v, %d obsolete records", cells, len(f.obsoleteRecords))
	}
	for _, bad := range []record.Primary{{Cell: 1, Cells: list()}, {Cells: list(one, one)}, {Cells: list(perigee.Cell{Anchor: "a"})}, {Cells: list(perigee.Cell{Number: 1, Anchor: "../a"})}} {
		bad.Number = 1
		if _, err := w.parser().parseUnverified(claim(bad)); err == nil {
			t.Errorf("%+v was taken", bad)
		}
	}
}

func TestMarkerReplacesOnlyTheClaimsUpToItsNumber(t *testing.T) {
	w := newWorld(t)
	mark := func(node perigee.NodeID, number uint64) []byte {
		chain := w.chain(perigee.NodeClaims{ID: node, Region: "fra"})
		return w.sign(string(node), nil, &record.Primary{Function: "cart", Number: number, ClosedAt: 7, Chain: chain})
	}

	raws := [][]byte{w.claimPrimary("fra-1", "cart", 1), mark("fra-1", 10), mark("ams-1", 10), w.claimPrimary("mad-1", "cart", 2)}
	_, f := w.fold(raws...)
	if markers := f.desired.DeletedGroups["cart"]; len(f.desired.Primaries) > 0 || len(markers) != 1 || markers[0].ClosedAt != 7 || len(f.obsoleteRecords) != 3 {
		t.Fatalf("homes %v, markers %v, %d obsolete records", f.desired.Primaries, markers, len(f.obsoleteRecords))
	}

	// A node's claims and markers do not overwrite each other, and the marker of a revoked node does not count.
	raws = append(raws, w.claimPrimary("fra-1", "cart", 100), w.sign("operator", nil, &record.Revoke{Node: "wdc-1"}), mark("wdc-1", 200))
	for i := range uint64(maxMarkers) {
		raws = append(raws, mark("fra-1", 50-i))
	}
	for range 2 {
		_, f = w.fold(raws...)
		claims, markers := f.desired.Primaries["cart"], f.desired.DeletedGroups["cart"]
		if len(claims) != 1 || claims[0].Number != 100 || len(markers) != maxMarkers || markers[0].Number != 50 {
			t.Errorf("claims %v, markers %v", claims, markers)
		}
		slices.Reverse(raws)
	}
}
