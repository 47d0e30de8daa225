package store

import (
	"github.com/perigee-edge/perigee"
)

// Restore ties restored data to the code that it belongs with. Package group enforces it.
type Restore struct {
	// Pending is set until the restore has taken effect.
	Pending bool `json:"pending,omitempty"`
	// Revision is the revision that must be live for that. It is "" if any will do.
	Revision perigee.RevisionID `json:"revision,omitempty"`
	// Replaced is the revision that belongs with the replaced data.
	Replaced perigee.RevisionID `json:"replaced,omitempty"`
	// Fenced lists the other revisions that may still be running, separated by spaces, because Settings must be comparable.
	Fenced string `json:"fenced,omitempty"`
	// At is when the data was restored, in Unix milliseconds. Workflow instances from before then are paused.
	At int64 `json:"at,omitempty"`
}

// finishRestore is a condition of OpSetPrimary that no Settings.Chooser meets. An earlier release therefore skips the
// operation, whereas it would stop at a new kind, both as a replica and when it replays a backup.
const finishRestore = "finish restore"

// FinishRestoreOp returns the operation that clears Restore.Pending.
func FinishRestoreOp() Op { return Op{Kind: OpSetPrimary, IfMatch: []string{finishRestore}} }

// SetRestore replaces Settings.Restore. Outside of Apply, use it only before the database is replicated.
func (tx *Tx) SetRestore(r Restore) {
	s := tx.Settings()
	s.Restore = r
	tx.SetSettings(s)
}
