package pagedb

import (
	"context"
	"errors"
	"slices"
)

// ErrReadingLost means that a Reading can no longer be confirmed.
var ErrReadingLost = errors.New("the primary of the database has changed before the reads of a transaction were confirmed")

// Reading identifies the version on which a transaction has begun. It can be confirmed without the transaction's File, which
// may be in use or gone by then.
type Reading struct {
	History  uint64   `json:"history"` // the token of the database at the primary
	Bookmark Bookmark `json:"bookmark"`
	Pending  bool     `json:"pending,omitempty"` // the version was not durable yet, so it may never exist
}

// Reading returns the Reading of a transaction at the primary that has not committed.
func (f *File) Reading() Reading {
	pending := f.Pending() != Pending{}
	f.mu.Lock()
	defer f.mu.Unlock()
	return Reading{History: f.last.token, Bookmark: f.bookmark, Pending: pending}
}

// ConfirmReading is Confirm for the Reading of another File, which may have been on an earlier primary. It takes no lock.
// Any error but ErrReadingLost leaves the question open.
func (f *File) ConfirmReading(ctx context.Context, r Reading) error {
	if err := f.Begin(ctx, false); err != nil {
		return err
	}
	f.End()
	if f.last.token == r.History {
		b, intact := f.last.batchOf(r.Bookmark.Version)
		if intact {
			f.seen = b
			return f.Confirm(ctx)
		}
	}
	// Another history can have other contents under the same number. A durable version is still current if nothing follows it.
	if r.Pending {
		return ErrReadingLost
	}
	if err := f.Confirm(ctx); err != nil {
		return err
	}
	if err := f.Begin(ctx, false); err != nil {
		return err
	}
	defer f.End()
	if f.Bookmark() != r.Bookmark {
		return ErrReadingLost
	}
	return nil
}

// batchOf returns the batch that a version waits for, or nil. intact is false after any batch has failed.
func (d *database) batchOf(version uint64) (_ *batch, intact bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, b := range slices.Backward(d.batches) {
		if b.base < version {
			return b, true
		}
	}
	return nil, !d.broken.Load()
}
