package pagedb

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/storage/store"
)

// Undo says for how long a commit can be undone. Its values are sent between nodes.
type Undo uint8

const (
	UndoInHistory Undo = iota // within the limits of the history
	UndoAssured               // for store.UndoAge; if that is impossible, the commit fails with a NoUndoError
	UndoNever                 // not at all; the commit also ends the earlier history
)

// NoUndoError is the reason why a commit with UndoAssured was refused. It matches ErrFull.
type NoUndoError string

// NoUndoText starts the text of a NoUndoError, which identifies it on another node.
const NoUndoText = "this change could not be undone, so it was not made"

func (e NoUndoError) Error() string        { return NoUndoText + ": " + string(e) }
func (e NoUndoError) Is(target error) bool { return target == ErrFull }

// prepareUndo applies Options.Undo to the transaction that is about to commit. All earlier commits must be confirmed.
func (f *File) prepareUndo() error {
	if f.options.Undo == UndoInHistory || f.lockedPages == 0 {
		return nil
	}
	if f.options.Undo == UndoNever {
		f.dirty.noHistory = true
		return nil
	}
	var undoBytes int64
	for _, number := range (layers{f.dirty}).touched(f.lockedPages) {
		if number < f.lockedPages {
			undoBytes += PageSize
		}
	}
	// The new pages are stored beside the old ones until the commit.
	if err := f.set.cfg.CheckRoom(f.db.group.Status(), undoBytes+int64(len(f.dirty.pages))*PageSize); err != nil {
		return NoUndoError(err.Error() + ": free some space")
	}
	return f.db.send(store.Op{Kind: store.OpKeepUndoPoint}, false)
}

// KeepUndoPoint keeps the latest committed version for store.UndoAge.
func (f *File) KeepUndoPoint(ctx context.Context) error {
	return f.changeHistory(ctx, store.OpKeepUndoPoint)
}

// Reach describes the versions that can be restored.
type Reach struct {
	Oldest Bookmark  // every version from here on
	Since  time.Time // and every time from here on
	Bytes  int64
	Limits store.Limits
	Points []store.UndoPoint
}

// Reach returns the versions that can be restored.
func (f *File) Reach(ctx context.Context) (r Reach, err error) {
	err = f.administer(ctx, false, func() error {
		d := f.stored
		r = Reach{Bookmark{f.bookmark.Number, d.Oldest}, d.OldestTime, d.HistoryBytes, f.view.HistoryLimits(d), f.view.UndoPoints(d)}
		return f.view.Err()
	})
	return r, err
}
