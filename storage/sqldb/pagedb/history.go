package pagedb

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Bookmark names a version of a database.
type Bookmark struct {
	Number  uint64 // store.Tx.BookmarkNumber, which rises when versions may be reused
	Version uint64
}

// String returns a text that sorts like the bookmarks.
func (b Bookmark) String() string { return fmt.Sprintf("%016x-%016x", b.Number, b.Version) }

// ParseBookmark parses the result of String.
func ParseBookmark(text string) (Bookmark, error) {
	first, second, _ := strings.Cut(text, "-")
	number, errNumber := strconv.ParseUint(first, 16, 64)
	version, errVersion := strconv.ParseUint(second, 16, 64)
	hasAllDigits := len(first) == 16 && len(second) == 16
	if errNumber != nil || errVersion != nil || !hasAllDigits {
		return Bookmark{}, fmt.Errorf("invalid bookmark %.40q: expected two groups of 16 hexadecimal digits", text)
	}
	return Bookmark{number, version}, nil
}

// Before reports whether b is an earlier version than other.
func (b Bookmark) Before(other Bookmark) bool {
	return b.Number < other.Number || (b.Number == other.Number && b.Version < other.Version)
}

// Bookmark returns the version that the last transaction has read or written. It is valid once Wait has succeeded.
func (f *File) Bookmark() Bookmark {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bookmark
}

// History returns a number that is the same for transactions whose versions have the same contents.
func (f *File) History() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.history
}

// Position returns the version of a database in a copy.
func Position(c Copy, name string) (Bookmark, error) {
	tx, end, err := c.Begin()
	if err != nil {
		return Bookmark{}, err
	}
	defer end()
	b := Bookmark{tx.BookmarkNumber(name), databaseIn(tx, name).Version}
	return b, tx.Err()
}

// Point selects an earlier state of a database, by Time unless that is zero.
type Point struct {
	Bookmark Bookmark
	Time     time.Time
}

// Resolve returns the bookmark of a point, or ErrNoHistory if it cannot be restored.
func (f *File) Resolve(ctx context.Context, p Point) (b Bookmark, err error) {
	err = f.administer(ctx, false, func() (err error) { b, err = f.resolve(p); return err })
	return b, err
}

func (f *File) resolve(p Point) (Bookmark, error) {
	d, b := f.stored, p.Bookmark
	if p.Time.IsZero() {
		if b.Number != f.bookmark.Number {
			return b, fmt.Errorf("%w: bookmark %s is from before a promotion or the restore of a backup, or from another database: give a time instead", ErrNoHistory, b)
		}
		isTarget := func(u store.UndoPoint) bool { return u.Version == b.Version }
		if (b.Version < d.Oldest && !slices.ContainsFunc(f.view.UndoPoints(d), isTarget)) || b.Version > d.Version {
			return b, fmt.Errorf("%w: its bookmarks range from %s to %s", ErrNoHistory, Bookmark{b.Number, d.Oldest}, f.bookmark)
		}
		return b, nil
	}
	if p.Time.Before(d.OldestTime) {
		for _, u := range f.view.UndoPoints(d) {
			if !p.Time.Before(u.Modified) && p.Time.Before(u.Replaced) {
				return Bookmark{f.bookmark.Number, u.Version}, nil
			}
		}
		return b, fmt.Errorf("%w: it starts at %s", ErrNoHistory, d.OldestTime.Format(time.RFC3339Nano))
	}
	b = f.bookmark
	for c := range f.view.Changes(d, false) {
		if c.Version == b.Version { // and not an earlier part of the version that was just passed
			if !c.Time.After(p.Time) {
				break
			}
			b.Version--
		}
	}
	return b, f.view.Err()
}

// rewind gives the transaction the pages of an earlier state.
func (f *File) rewind(ctx context.Context, p Point) (Bookmark, error) {
	target, err := f.resolve(p)
	if err != nil {
		return target, err
	}
	page := make([]byte, PageSize)
	for c := range f.view.ChangesBackTo(f.stored, target.Version) {
		if ctx.Err() != nil {
			break
		}
		for number, runs := range c.Diff.Pages() {
			if err := f.read(number, page); err != nil {
				return target, err
			}
			runs.Apply(page)
			if err := f.write(number, page); err != nil {
				return target, err
			}
		}
		f.truncate(c.PagesBefore)
	}
	if err := f.view.Err(); err != nil {
		return target, err
	}
	return target, context.Cause(ctx)
}

// Restore commits an earlier state as a new version. Restoring the bookmark before undoes that.
func (f *File) Restore(ctx context.Context, p Point) (before, after Bookmark, err error) {
	return f.replace(ctx, func() error { _, err := f.rewind(ctx, p); return err })
}

// EraseHistory makes the present version the oldest one that can be restored. The replicas erase the earlier ones from
// their files shortly afterwards.
func (f *File) EraseHistory(ctx context.Context) error {
	return f.changeHistory(ctx, store.OpEraseHistory)
}

func (f *File) changeHistory(ctx context.Context, kind store.OpKind) error {
	if f.set == nil {
		return ErrReadOnly
	}
	if _, serves := termOf(f.key.group); !serves {
		return replica.ErrNotLeader
	}
	c := &store.Command{ID: store.NewRequestID(f.key.group.Now()), Ops: []store.Op{{Kind: kind, Bucket: f.key.name}}}
	result, err := f.set.cfg.Write(ctx, f.key.group, c, false)
	if err == nil && result.Failure == store.NotOwner {
		return ErrMoved
	}
	return err
}

// Delta tells a cache of pages how it relates to a transaction.
type Delta struct {
	History uint64 // see File.History
	Version uint64 // the committed version that the transaction builds on
	// CopyHistory is the History in which a copy shows Version.
	CopyHistory uint64
	// Changed lists the pages that may differ between the cache and Version, most recent first. If Reset is set, all may.
	Changed []uint32
	Reset   bool
	// Unconfirmed lists the pages in which the transaction may differ from Version.
	Unconfirmed []uint32
}

// The limits of the history that DeltaSince reads.
const (
	maxDeltaChanges = 1024
	maxDeltaPages   = 4096
)

// DeltaSince compares a transaction that has just begun with a cache of a version.
func (f *File) DeltaSince(history, version uint64) (Delta, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.use(); err != nil {
		return Delta{}, err
	}

	d := f.stored
	delta := Delta{
		History:     f.history,
		Version:     d.Version,
		Unconfirmed: f.layers.touched(d.Pages),
		Reset:       history != f.history || version < d.Oldest || version > d.Version,
	}
	delta.CopyHistory = historyOf(nil, f.bookmark.Number, d)
	if delta.Reset || version == d.Version {
		return delta, nil
	}

	delta.Changed, delta.Reset = f.pagesChangedSince(version)
	return delta, f.view.Err()
}

// pagesChangedSince lists the pages that the commits after a version have written, most recent first. It gives up beyond
// maxDeltaChanges or maxDeltaPages.
func (f *File) pagesChangedSince(version uint64) (changed []uint32, tooMany bool) {
	listed := map[uint32]bool{}
	add := func(number uint32) {
		if !listed[number] {
			listed[number] = true
			changed = append(changed, number)
		}
	}

	end, changes := f.stored.Pages, 0
	for c := range f.view.Changes(f.stored, true) {
		if c.Version <= version {
			break
		}
		for number := range c.Diff.Pages() {
			add(number)
		}
		for ; end > c.PagesBefore && len(listed) <= maxDeltaPages; end-- { // the diff omits added pages
			add(end - 1)
		}

		changes++
		if changes > maxDeltaChanges || len(listed) > maxDeltaPages {
			return nil, true
		}
	}
	return changed, false
}
