package store

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
)

// Settings are the replicated properties of a whole database.
type Settings struct {
	// Number is the first half of the version of every new write. It rises whenever the history may have forked, so
	// that an ETag never names two different values.
	Number uint64 `json:"number"`
	// Async is no longer read. It is set in data that releases before 0.11 converted from 0.2, where 0.10 still obeys it.
	Async bool `json:"async,omitempty"`
	// Primary is the node that should lead whenever it can.
	Primary string `json:"primary,omitempty"`
	// Region is that of Primary, and outlasts that node's removal. It is "" if an earlier release wrote the settings last.
	Region perigee.Region `json:"region,omitempty"`
	// Chooser says who chose Primary. It is "" if an earlier release did, because those drop it and Moved.
	Chooser string `json:"chooser,omitempty"`
	// Moved is the automatic move that set Primary, if one did.
	Moved Move `json:"moved,omitzero"`
	// Uses lists the extensions whose tables exist. It never shrinks.
	Uses Extension `json:"uses,omitempty"`
	// Cell is the number of this group among the cells of its function.
	Cell uint16 `json:"cell,omitempty"`
	// Cells lists the function's further cells. Only cell 0 has it.
	Cells *perigee.CellRegistry `json:"cells,omitempty"`
	// CellsSince is the CellRegistry.Since of the registry to which a further cell belongs.
	CellsSince int64 `json:"cells_since,omitempty"`
	// Restore describes the restore that has brought this data, if one has.
	Restore Restore `json:"restore,omitzero"`
	// ClosedAt is the log index at which CloseOp has succeeded, or 0.
	ClosedAt uint64 `json:"closed_at,omitempty"`
}

// Values of Settings.Chooser.
const (
	ChosenAutomatically = "auto"
	ChosenByOperator    = "operator"
)

// Move describes an automatic change of the primary.
type Move struct {
	To     string `json:"to,omitempty"`
	At     int64  `json:"at"`     // in Unix milliseconds
	Series int    `json:"series"` // counts the moves that followed each other closely
	Reason string `json:"reason,omitempty"`
}

// PrimaryDetails is the Value of OpSetPrimary.
type PrimaryDetails struct {
	Move
	Region perigee.Region `json:"region,omitempty"`
}

// setPrimary applies OpSetPrimary.
func (tx *Tx) setPrimary(op *Op) Failure {
	s := tx.Settings()
	if slices.Contains(op.IfMatch, finishRestore) {
		s.Restore.Pending = false
		tx.SetSettings(s)
		return Succeeded
	}
	if len(op.IfMatch) > 0 && !slices.Contains(op.IfMatch, s.Chooser) {
		return ConditionFailed
	}
	var details PrimaryDetails
	if json.Unmarshal(op.Value, &details) != nil {
		details = PrimaryDetails{}
	}
	s.Primary, s.Region, s.Chooser, s.Moved = op.Key, details.Region, op.Type, details.Move
	tx.SetSettings(s)
	return Succeeded
}

const settingsName = "settings"

// Settings returns the database's settings.
func (tx *Tx) Settings() Settings {
	if tx.settings == nil {
		tx.settings = new(tx.readSettings())
	}
	return *tx.settings
}

// readSettings decodes the record only if its bytes have changed, because nearly every transaction reads it.
func (tx *Tx) readSettings() Settings {
	c := tx.conn
	for row := range tx.query(selectMeta, settingsName) {
		if record := row.ColumnRawBlob(0); c.settingsRecord == "" || c.settingsRecord != string(record) {
			var s Settings
			if !tx.decodeMeta(settingsName, record, &s) {
				break
			}
			c.settings, c.settingsRecord = s, string(record)
		}
		return c.settings
	}
	return Settings{}
}

// SetSettings replaces the settings. Use it only before the database is replicated; afterwards, use OpSetPrimary.
func (tx *Tx) SetSettings(s Settings) {
	used := tx.Settings().Uses
	tx.createTables(s.Uses &^ used)
	s.Uses |= used
	tx.settings = &s
	tx.SetMeta(settingsName, s)
}

const selectMeta = "SELECT value FROM meta WHERE name = ?"

// Meta decodes a named JSON record into v, and reports whether the record exists.
func (tx *Tx) Meta(name string, v any) bool {
	for row := range tx.query(selectMeta, name) {
		tx.decodeMeta(name, row.ColumnRawBlob(0), v)
		return true
	}
	return false
}

func (tx *Tx) decodeMeta(name string, record []byte, v any) (ok bool) {
	err := json.Unmarshal(record, v)
	if err != nil {
		tx.fail(fmt.Errorf("%w: record %s: %w", ErrDamaged, name, err))
	}
	return err == nil
}

// SetMeta stores v as a named JSON record.
func (tx *Tx) SetMeta(name string, v any) {
	value, err := json.Marshal(v)
	tx.fail(err)
	tx.setRecord(name, value)
}

func (tx *Tx) setRecord(name string, value []byte) {
	tx.exec("INSERT INTO meta VALUES (?1, ?2) ON CONFLICT DO UPDATE SET value = ?2", name, value)
}
