package pagedb

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A Durable Object is a database whose name is a store.ObjectDatabase. Its alarm is part of its transactions. It exists only
// while it has pages or an alarm, and a transaction that truncates it to nothing also deletes its history.

// ErrMoved means that an object has left the group since its file was opened. For its callers, that is like a failover.
var ErrMoved = fmt.Errorf("the object has moved: %w", replica.ErrNotLeader)

// ErrOtherSchema means that a database does not have Options.Schema.
var ErrOtherSchema = errors.New("the schema of the database has changed")

// Schema returns a number that changes with the database's schema, and whenever its contents are replaced. It describes the start
// of the latest transaction, and is 0 without Options.MustExist.
func (f *File) Schema() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.schema
}

// checkExisting applies Options.MustExist and Options.Schema to a new snapshot. An object that has left, or was deleted, looks empty.
func (f *File) checkExisting(isFirst bool) error {
	if f.pages == 0 || f.view.Ownership().Forked { // after a promotion or a restore, another cell may have a later copy
		return ErrMoved
	}
	var header [PageSize]byte
	if err := f.read(0, header[:]); err != nil {
		return err
	}

	// An import or a restore raises the cookie. It can repeat only with another bookmark number.
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %d", f.key.name, f.bookmark.Number, field(header[:], offsetSchemaCookie)))
	f.schema = binary.BigEndian.Uint64(sum[:]) | 1
	if isFirst && f.options.Schema != 0 && f.options.Schema != f.schema {
		return ErrOtherSchema
	}
	return nil
}

// Epoch returns Options.Epoch.
func (f *File) Epoch() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.options.Epoch
}

// IsWriting reports whether a database has a transaction with the write lock, or unconfirmed commits.
func (s *Set) IsWriting(g *replica.Group, name string) bool {
	s.mu.Lock()
	d := s.databases[databaseKey{g, name}]
	s.mu.Unlock()
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.lock) > 0 || len(d.batches) > 0
}

// Alarm returns the object's alarm in the transaction.
func (f *File) Alarm() (store.Alarm, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.use(); err != nil {
		return store.Alarm{}, err
	}
	if f.dirty != nil && f.dirty.alarm != nil {
		return *f.dirty.alarm, nil
	}
	if a := f.layers.alarm(); a != nil {
		return *a, nil
	}
	a := f.view.ObjectDetails(f.stored).Alarm
	return a, f.view.Err()
}

// SetAlarm replaces the object's alarm in the transaction.
func (f *File) SetAlarm(a store.Alarm) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.useForWrite(); err != nil {
		return err
	}
	f.writable().alarm = &a
	return nil
}

// WouldWait reports whether a writer's Begin is likely to block.
func (f *File) WouldWait() bool {
	if f.key.group.InGap() {
		return true
	}

	f.set.mu.Lock()
	d := f.set.databases[f.key]
	f.set.mu.Unlock()
	return d != nil && (len(d.lock) > 0 || d.congestion() != nil)
}

// Modified reports whether the transaction has something to commit.
func (f *File) Modified() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.dirty != nil
}

// WrittenBytes returns the size of the pages that the transaction has written.
func (f *File) WrittenBytes() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dirty == nil {
		return 0
	}
	return int64(len(f.dirty.pages)) * PageSize
}

// Pending stands for the commits that a File had read or written at some moment. Unlike File.Wait, it can be awaited while
// the file is in use. The zero Pending has no commits.
type Pending struct{ batch *batch }

// Pending returns the commits that the file has read or written so far. It is zero if they are all durable.
func (f *File) Pending() Pending {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.seen != nil {
		select {
		case <-f.seen.done:
			if f.seen.err == nil {
				f.seen, f.written = nil, nil
			}
		default:
		}
	}
	return Pending{f.seen}
}

// Wait returns once the commits are durable. The error is ErrAborted, ErrUnknown or the context's.
func (p Pending) Wait(ctx context.Context) error {
	if p.batch == nil {
		return nil
	}
	return p.batch.wait(ctx)
}
