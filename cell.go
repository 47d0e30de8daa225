package perigee

import (
	"cmp"
	"slices"
)

const (
	// MaxCells limits the cells of a function, so that its CellRegistry stays a small record.
	MaxCells = 128
	// CellsPerJurisdiction is the size of each jurisdiction's range of cell numbers. The first range has no jurisdiction. The
	// name of a replica or a backup is therefore enough to tell where it may be stored.
	CellsPerJurisdiction = 1000
)

// Cell is a further Raft group of a function, which holds only Durable Objects. The function's first group is cell 0.
type Cell struct {
	Number    uint16 `json:"number"`
	Anchor    NodeID `json:"anchor"`              // the node that leads the cell whenever it can
	Region    Region `json:"region,omitempty"`    // the anchor's region, which outlasts the node
	Group     uint64 `json:"group"`               // the lowest ID that the cell's Raft group may have
	Pending   bool   `json:"pending,omitempty"`   // the cell is being created, or with Directory has retired; it takes no objects
	Directory bool   `json:"directory,omitempty"` // the cell records where the named objects of its jurisdiction are
}

// Jurisdiction returns the number of the cell's jurisdiction, or 0 if it has none.
func (c Cell) Jurisdiction() byte { return byte(c.Number / CellsPerJurisdiction) }

// CellKey identifies a cell in a cluster.
type CellKey struct {
	Function string
	Cell     uint16
}

// CellRegistry lists a function's cells other than cell 0. Cell 0 commits it, and its primary publishes it in its Home. A
// CellRegistry is immutable, and a nil one is empty.
type CellRegistry struct {
	Version uint64 `json:"version"`         // the version rises with each change
	Cells   []Cell `json:"cells,omitempty"` // the cells are ordered by number
	Since   int64  `json:"since,omitempty"` // when the first cell was created or restored, in Unix milliseconds
	// DeletedBelow is a Home.Number. The cells whose claims are below it were deleted with the function's objects.
	DeletedBelow uint64 `json:"deleted_below,omitempty"`
}

// All returns the cells, including the pending ones. The caller must not modify the result.
func (r *CellRegistry) All() []Cell {
	if r == nil {
		return nil
	}
	return r.Cells
}

// Ready returns the cells that may have objects.
func (r *CellRegistry) Ready() []Cell {
	return slices.DeleteFunc(slices.Clone(r.All()), func(c Cell) bool { return c.Pending })
}

// Find returns the cell with a number, which may be pending.
func (r *CellRegistry) Find(number uint16) (Cell, bool) {
	i, ok := slices.BinarySearchFunc(r.All(), number, func(c Cell, n uint16) int { return cmp.Compare(c.Number, n) })
	if !ok {
		return Cell{}, false
	}
	return r.Cells[i], true
}

// Directory returns the directory of a jurisdiction, which is recorded with the jurisdiction's first cell. It is cell 0 if the
// whole function resided in the jurisdiction at that time.
func (r *CellRegistry) Directory(jurisdiction byte) (cell uint16, recorded bool) {
	for _, c := range r.All() {
		if c.Jurisdiction() != jurisdiction || c.Pending {
			continue
		}
		if c.Directory {
			return c.Number, true
		}
		recorded = true
	}
	return 0, recorded || jurisdiction == 0
}

// With returns the next version of the registry, in which some cells are added or replaced.
func (r *CellRegistry) With(cells ...Cell) *CellRegistry {
	next := *cmp.Or(r, &CellRegistry{})
	next.Version++
	next.Cells = slices.Concat(cells, next.Cells)
	slices.SortStableFunc(next.Cells, func(a, b Cell) int { return cmp.Compare(a.Number, b.Number) })
	next.Cells = slices.CompactFunc(next.Cells, func(a, b Cell) bool { return a.Number == b.Number })
	return &next
}
