package store

import "time"

// While a store's objects are copied to another location, the table blob_changes collects the keys that are written
// meanwhile. The location changes only when that table is empty, so the copy then has every acknowledged write.

// BlobMove is the progress of a change of a store's location.
type BlobMove struct {
	Phase       MovePhase
	Other       string // the location that is not in use
	Mover       string // identifies the run that may continue the move
	PausedUntil int64  // in Unix milliseconds
}

// MovePhase is stored.
type MovePhase int

// The phases of a move.
const (
	NotMoving MovePhase = 0
	Copying   MovePhase = 1 // Other is the destination
	Cleaning  MovePhase = 2 // Other has objects that are no longer used
)

// writePause ends a pause whose mover has disappeared.
const writePause = 5 * time.Second

// Paused reports whether writes must wait.
func (m BlobMove) Paused(now time.Time) bool { return now.UnixMilli() < m.PausedUntil }

// BlobChange names a key that was written during a move.
type BlobChange struct {
	ID  int64  `cbor:"1,keyasint"`
	Key string `cbor:"2,keyasint"`
}

// BlobChanges returns up to limit changes that are not copied yet.
func (tx *Tx) BlobChanges(s *BlobStore, limit int) (list []BlobChange) {
	for row := range tx.query("SELECT id, key FROM blob_changes WHERE store = ? ORDER BY id LIMIT ?", s.id, limit) {
		list = append(list, BlobChange{row.ColumnInt64(0), string(row.ColumnRawBlob(1))})
	}
	return list
}

// MultipartUploads returns the number of unfinished multipart uploads.
func (tx *Tx) MultipartUploads(s *BlobStore) int64 {
	return tx.queryInt("SELECT count(*) FROM blobs INDEXED BY blobs_by_expiry WHERE store = ? AND expires IS NOT NULL AND state = ?", s.id, int(blobMultipart))
}

// noteChange gives a key that is written again a new ID, so that clearing its earlier change does not affect it.
func (tx *Tx) noteChange(s *BlobStore, key string) {
	if s.Move.Phase == Copying {
		tx.exec("INSERT OR REPLACE INTO blob_changes VALUES (?, ?, ?)", tx.queryInt("SELECT max(id) FROM blob_changes")+1, s.id, []byte(key))
	}
}

// applyBlobMove performs one step of a move. Any node may report changes, and begin, take over, cancel or end a move.
func (tx *Tx) applyBlobMove(s *BlobStore, args *BlobOp, now time.Time) Failure {
	m := &s.Move
	switch args.Step {
	case NoteChanges:
		if args.Epoch != s.Epoch {
			return BlobStoreMoved
		}
		for _, key := range args.Keys {
			tx.noteChange(s, key)
		}
		return Succeeded

	case BeginMove:
		otherMoveUnfinished := m.Phase == Cleaning || (m.Phase == Copying && m.Other != args.Location)
		if args.Epoch != s.Epoch || args.Location == s.Location || otherMoveUnfinished {
			return BlobMoveConflict
		}
		*m = BlobMove{Phase: Copying, Other: args.Location, Mover: args.Mover}
		return Succeeded

	case CancelMove:
		if m.Phase != Copying {
			return BlobMoveConflict
		}
		tx.exec("DELETE FROM blob_changes WHERE store = ?", s.id)
		tx.leaveLocation(s, m.Other, now)
		return Succeeded

	case EndMove:
		if m.Phase != Cleaning || args.Epoch != s.Epoch {
			return BlobMoveConflict
		}
		*m = BlobMove{}
		return Succeeded

	default:
		return tx.applyMoverStep(s, args, now)
	}
}

// applyMoverStep performs a step that only the current mover may take.
func (tx *Tx) applyMoverStep(s *BlobStore, args *BlobOp, now time.Time) Failure {
	m := &s.Move
	if m.Phase != Copying || m.Mover != args.Mover {
		return BlobMoveConflict
	}

	switch args.Step {
	case ClearChanges:
		for _, id := range args.Changes {
			tx.exec("DELETE FROM blob_changes WHERE id = ? AND store = ?", id, s.id)
		}
	case PauseWrites:
		m.PausedUntil = now.Add(writePause).UnixMilli()
	case SwitchOver:
		if len(tx.BlobChanges(s, 1)) > 0 {
			return BlobChangesLeft
		}
		previous := s.Location
		s.Location, s.Epoch = m.Other, s.Epoch+1
		tx.leaveLocation(s, previous, now.Add(downloadGrace))
	}
	return Succeeded
}

// leaveLocation arranges for the objects in a location to be deleted. The mover does that in a service. Rows are swept
// from sweepAt on, as those of a dropped store.
func (tx *Tx) leaveLocation(s *BlobStore, location string, sweepAt time.Time) {
	if location != "" {
		s.Move = BlobMove{Phase: Cleaning, Other: location}
		return
	}
	s.Move = BlobMove{}
	tx.dropBlobStore(new(*s), sweepAt)
	tx.insertBlobStore(s)
}
