package usage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/atomicfile"
)

// Fold compacts the table if it is more than half full. Rows that have been unused for FoldAfter are merged into one
// row per function and region. It returns the number of merged rows. It does nothing while another process shares the
// table.
func (t *Table) Fold(now time.Time) (folded int, err error) {
	t.diskMu.Lock()
	defer t.diskMu.Unlock()
	if t.closed || t.inMemoryOnly || !t.ownsFileExclusively {
		return 0, nil
	}
	old := map[Key]bool{}
	t.mu.RLock()
	full := t.nextFreeSlot > min(t.slotCount, t.configuredSlots)/2
	t.mu.RUnlock()
	if full {
		for _, r := range t.Rows() {
			if !r.Other && (r.Revision != "" || r.Caller != "") && r.Last.Before(now.Add(-FoldAfter)) {
				old[r.Key] = true
			}
		}
	}
	if len(old) == 0 && t.slotCount == t.configuredSlots {
		return 0, nil
	}
	if err := t.rebuild(old); err != nil {
		return 0, fmt.Errorf("compact usage table: %w", err)
	}
	return len(old), nil
}

// moveToFile moves an in-memory table to a new file. It never overwrites a file that was created in the meantime.
func (t *Table) moveToFile() error {
	if t.handedToNextProcess {
		return errors.New("another process owns the usage file: usage counted only in memory is lost")
	}
	if _, err := os.Lstat(t.path); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("create usage file: refusing to replace %s (%v): restart the node to record usage in that file", t.path, err)
	}
	return t.rebuild(nil)
}

// rebuild switches t to a new file in which the rows in old are merged. It is crash-safe at every step. Add keeps
// working while the file is written, and those increments are copied at the end. The caller must hold t.diskMu.
func (t *Table) rebuild(old map[Key]bool) error {
	path := t.path + ".fold"
	n, err := createTableFile(path, t.configuredSlots-1, t.createdAt)
	if err != nil {
		return err
	}
	carry := func(r *Row) {
		if r.First.Unix() == 0 {
			return // the row is empty
		}
		k := r.Key
		if old[k] {
			k = k.keyAfterCompaction()
		}
		n.Add(k, &r.Counts, r.First)
		n.Add(k, &Counts{}, r.Last)
	}
	before := map[Key]Counts{}
	for _, r := range t.Rows() {
		before[r.Key] = r.Counts
		carry(&r)
	}
	err = n.Sync()
	t.mu.Lock()
	if err == nil {
		for k, s := range t.rows {
			r := s.row(k)
			r.subtract(before[k])
			carry(&r)
		}
		err = os.Rename(path, t.path)
	}
	if err != nil {
		t.mu.Unlock()
		return errors.Join(err, n.storage.close(), os.Remove(path))
	}
	mem := t.storage
	t.storage, t.rows, t.nextFreeSlot, t.slotCount, t.inMemoryOnly = n.storage, n.rows, n.nextFreeSlot, n.slotCount, false
	t.dirty.Store(true)
	t.mu.Unlock()
	return errors.Join(atomicfile.SyncDir(filepath.Dir(t.path)), mem.close())
}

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
