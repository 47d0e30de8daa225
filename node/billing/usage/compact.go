package usage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// Fold compacts the table if it is more than half full. Rows that have been unused for FoldAfter are merged into one
// row per function and region. It returns the number of merged rows. It does nothing while another process shares the
// table. For a table with a History, use History.Reclaim instead.
func (t *Table) Fold(now time.Time) (folded int, err error) {
	t.diskMu.Lock()
	defer t.diskMu.Unlock()
	if !t.mayMoveRows() {
		return 0, nil
	}
	old := map[Key]Key{}
	if t.needsCompaction(50) {
		for _, r := range t.Rows() {
			if !r.Other && (r.Revision != "" || r.Caller != "") && r.Last.Before(now.Add(-FoldAfter)) {
				old[r.Key] = r.keyAfterCompaction()
			}
		}
	}
	if len(old) == 0 && t.slotCount == t.configuredSlots {
		return 0, nil
	}
	if err := errors.Join(t.rebuild(old, nil), t.syncDir()); err != nil {
		return 0, fmt.Errorf("compact usage table: %w", err)
	}
	return len(old), nil
}

// mayMoveRows reports whether the table has a file that no other process uses. The caller must hold t.mu or t.diskMu.
func (t *Table) mayMoveRows() bool { return !t.closed && !t.inMemoryOnly && t.ownsFileExclusively }

// needsCompaction reports whether rows may be merged, and more than a percentage of them are in use.
func (t *Table) needsCompaction(percent int) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.mayMoveRows() && t.nextFreeSlot > min(t.slotCount, t.configuredSlots)*percent/100
}

// mergeIfUnchanged merges rows, unless one has been updated since it was read or an hour waits to be closed.
func (t *Table) mergeIfUnchanged(rows []Row, into map[Key]Key) error {
	t.diskMu.Lock()
	defer t.diskMu.Unlock()
	if !t.mayMoveRows() {
		return errTableChanged
	}

	updated := func(r Row) bool {
		s := t.rows[r.Key]
		return s == nil || s.row(r.Key).Counts != r.Counts
	}
	return t.rebuild(into, func() bool { return len(t.snapshots) > 0 || slices.ContainsFunc(rows, updated) })
}

// moveToFile moves an in-memory table to a new file. It never overwrites a file that was created in the meantime.
func (t *Table) moveToFile() error {
	if t.handedToNextProcess {
		return errors.New("another process owns the usage file: usage counted only in memory is lost")
	}
	if _, err := os.Lstat(t.path); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("create usage file: refusing to replace %s (%v): restart the node to record usage in that file", t.path, err)
	}
	if err := t.rebuild(nil, nil); err != nil {
		return err
	}
	return t.syncDir()
}

// rebuild switches t to a new file in which the keys in into are merged. It is crash-safe at every step. Add keeps
// working while the file is written, and those increments are copied at the end. The caller must hold t.diskMu.
//
// changed, which may be nil, runs with t.mu held and can cancel the switch. After an error, the table is as before.
func (t *Table) rebuild(into map[Key]Key, changed func() bool) error {
	path := t.path + ".fold"
	n, err := createTableFile(path, t.configuredSlots-1, t.createdAt)
	if err != nil {
		return err
	}
	carry := func(r *Row) {
		if r.First.Unix() == 0 {
			return // the row is empty
		}
		k := cmp.Or(into[r.Key], r.Key)
		n.Add(k, &r.Counts, r.First)
		n.Add(k, &Counts{}, r.Last)
	}

	// A merged row takes its first update from the row that is carried first.
	rows, before := t.Rows(), map[Key]Counts{}
	slices.SortFunc(rows, func(a, b Row) int { return a.First.Compare(b.First) })
	for _, r := range rows {
		before[r.Key] = r.Counts
		carry(&r)
	}
	err = n.Sync()

	t.mu.Lock()
	if err == nil && changed != nil && changed() {
		err = errTableChanged
	}
	if err == nil {
		for k, s := range t.rows {
			r := s.row(k)
			r.subtract(before[k])
			carry(&r)
		}
		err = osfile.Rename(path, t.path)
	}
	if err != nil {
		t.mu.Unlock()
		return errors.Join(err, n.storage.close(), os.Remove(path))
	}
	mem := t.storage
	t.storage, t.rows, t.nextFreeSlot, t.slotCount, t.inMemoryOnly = n.storage, n.rows, n.nextFreeSlot, n.slotCount, false
	t.dirty.Store(true)
	t.mu.Unlock()

	_ = mem.close() // its file has been replaced
	return nil
}

// syncDir makes the result of rebuild survive a power failure.
func (t *Table) syncDir() error { return osfile.SyncDir(filepath.Dir(t.path)) }

// keyAfterCompaction returns the key of the row into which Fold merges k.
func (k Key) keyAfterCompaction() Key { return Key{Function: k.Function, Region: k.Region} }

// subtract subtracts o from c, leaving PeakPages unchanged.
func (c *Counts) subtract(o Counts) {
	peak, from := c.PeakPages, o.counterPointers()
	for i, n := range c.counterPointers() {
		if n != nil {
			*n -= *from[i]
		}
	}
	c.PeakPages = peak
}
