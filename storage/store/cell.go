package store

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
)

// OpSetCells sets Settings.Cells to the JSON in Op.Value. It fails with ConditionFailed unless that is the next version.
const OpSetCells OpKind = 70

// SetCellsOp returns the OpSetCells for a registry.
func SetCellsOp(r *perigee.CellRegistry) Op {
	value, _ := json.Marshal(r) // only strings and numbers
	return Op{Kind: OpSetCells, Value: value}
}

// Era is the same in all groups of a function, and changes when they are restored together. It is 0 without further cells.
func (s Settings) Era() int64 {
	if s.Cells != nil {
		return s.Cells.Since
	}
	return s.CellsSince
}

// HasObjectIn reports whether any stored object has a jurisdiction. It may read the whole index of IDs.
func (tx *Tx) HasObjectIn(j objectid.Jurisdiction) bool {
	for _, n := range tx.Namespaces() {
		first := firstKey(n.id)
		for row := range tx.query("SELECT name FROM databases WHERE name > ? AND name < ?", first, firstKey(n.id+1)) {
			var id objectid.ID
			copy(id[:], row.ColumnRawBlob(0)[len(first):])
			if id.Jurisdiction() != j {
				continue
			}
			if _, err := objectid.Parse(n.Name, id.String()); err == nil { // an imported ID may have any bytes
				return true
			}
		}
	}
	return false
}

// cellExtension implements the Extension Cells. It has no tables, because its data is in the Settings, which every replica
// keeps in memory.
type cellExtension struct{}

var cellLayout = &layout{bit: Cells, firstOp: OpSetCells, lastOp: OpSetCells}

func (cellExtension) layout() *layout { return cellLayout }

func (cellExtension) validate(op *Op) error {
	if err := json.Unmarshal(op.Value, &perigee.CellRegistry{}); err != nil {
		return fmt.Errorf("invalid list of cells: %w", err)
	}
	return nil
}

func (cellExtension) apply(tx *Tx, op *Op, _ time.Time) (OpResult, Failure) {
	s, next := tx.Settings(), &perigee.CellRegistry{}
	if json.Unmarshal(op.Value, next) != nil || next.Version != s.Cells.With().Version {
		return OpResult{}, ConditionFailed
	}
	s.Cells = next
	tx.SetSettings(s)
	return OpResult{}, Succeeded
}

func (cellExtension) salvage(_, _ *DB) (int, error) { return 0, nil }
func (cellExtension) grows(*Op) bool                { return false }
func (cellExtension) isUserWrite(*Op) bool          { return false }
func (cellExtension) sweep(*Tx, time.Time)          {}
func (cellExtension) nextSweep(*Tx) time.Time       { return time.Time{} }
func (cellExtension) size(*Tx) int64                { return 0 }
