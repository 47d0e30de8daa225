// Package history keeps the list of who changed what in a cluster.
//
// The cluster's signed records cannot serve as that list, because they are garbage-collected: a secret's record as
// soon as it is overwritten, a deployment after twenty newer revisions or when its function is removed. Each node
// therefore describes every record at the moment it takes effect, and keeps the description in a journal. A change is
// identified by its record's ID, so journals merge by union. A node fills its gaps from a peer (sync.go).
//
// The journal is informational. Its entries are not signed, and nothing in the cluster depends on them.
//
// # Disk and wire format
//
// A journal is a sequence of lines in no particular order. Each line is the CRC-32 of a JSON object as eight hexadecimal
// digits, a space, and the object: an admin.Change without key names, plus the field "partial". Invalid lines are
// skipped. Backups and responses to peers use the same lines.
//
// Run starts no goroutines.
package history

import (
	"bytes"
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	// FileName is the journal's name in a node's data directory.
	FileName = "history.log"
	// Retention is how long changes are kept.
	Retention = 366 * 24 * time.Hour
	// MaxChanges limits the journal to about 25 MB. Beyond it, the keys with the most changes lose their oldest ones,
	// so that no key can erase what other keys did by making many changes.
	MaxChanges = 100_000
)

// entry is a change as it is stored.
type entry struct {
	admin.Change
	// Partial marks a deployment that was described after its predecessor had been garbage-collected. A description
	// from a node that saw both replaces it.
	Partial bool `json:"partial,omitempty"`
}

// Journal is a node's copy of the history. It is safe for concurrent use.
type Journal struct {
	fs         vfs.FS
	path       string
	log        *slog.Logger
	maxChanges int
	wake       chan struct{} // signals Run that there is something to save; capacity 1

	pendingMu sync.Mutex // guards pending; never held during I/O, because gossip waits for it
	pending   []*entry

	mu          sync.Mutex // guards the fields below
	loaded      bool
	entries     []*entry // oldest first
	byID        map[perigee.Digest]*entry
	unsaved     []*entry
	linesOnDisk int
	mustRewrite bool // the file is missing, or may end in a partial line
}

// New returns the journal stored at path. The file is read on first use, so that it does not delay a node's start.
func New(fs vfs.FS, path string, log *slog.Logger) *Journal {
	return &Journal{
		fs:         fs,
		path:       path,
		log:        log,
		maxChanges: MaxChanges,
		wake:       make(chan struct{}, 1),
		byID:       map[perigee.Digest]*entry{},
	}
}

// Record adds records that have taken effect, and ignores those that it already has. It does not block.
func (j *Journal) Record(applied []gossip.Applied) {
	for _, a := range applied {
		j.enqueue(describe(a))
	}
}

// Add is like Record, but takes a change that has no signed record.
func (j *Journal) Add(c admin.Change) { j.enqueue(&entry{Change: c}) }

func (j *Journal) enqueue(e *entry) {
	j.pendingMu.Lock()
	j.pending = append(j.pending, e)
	j.pendingMu.Unlock()
	j.signal()
}

func (j *Journal) signal() {
	select {
	case j.wake <- struct{}{}:
	default:
	}
}

// lock locks the journal, brings it up to date, and returns the function that unlocks it.
func (j *Journal) lock() (unlock func()) {
	j.mu.Lock()
	if !j.loaded {
		j.load()
	}
	j.pendingMu.Lock()
	pending := j.pending
	j.pending = nil
	j.pendingMu.Unlock()
	j.merge(pending)
	return j.mu.Unlock
}

// merge adds the entries that are new or that complete a partial one.
func (j *Journal) merge(list []*entry) {
	before := len(j.unsaved)
	for _, e := range list {
		switch known := j.byID[e.ID]; {
		case known == nil:
			j.entries, j.byID[e.ID] = append(j.entries, e), e
		case known.Partial && !e.Partial:
			*known = *e
		default:
			continue
		}
		j.unsaved = append(j.unsaved, e)
	}
	if len(j.unsaved) == before {
		return
	}
	slices.SortFunc(j.entries, func(a, b *entry) int { return cmp.Or(a.Time.Compare(b.Time), bytes.Compare(a.ID[:], b.ID[:])) })
	for _, e := range j.entries { // the earlier entries may arrive later
		e.refineRestore(j.entries)
	}
	j.trim()
	j.unsaved = slices.DeleteFunc(j.unsaved, func(e *entry) bool { return j.byID[e.ID] == nil })
	j.signal()
}

// trim drops the entries beyond Retention and the size limit. It measures age from the newest entry, unless that lies in
// the future, so that a clock that jumps ahead erases nothing and nodes with equal entries drop the same ones.
func (j *Journal) trim() {
	newest := j.entries[len(j.entries)-1].Time
	if now := time.Now(); now.Before(newest) {
		newest = now
	}
	cutoff := newest.Add(-Retention)
	if len(j.entries) <= j.maxChanges && !j.entries[0].Time.Before(cutoff) {
		return
	}
	remaining := map[perigee.KeyID]int{}
	for _, e := range j.entries {
		if !e.Time.Before(cutoff) {
			remaining[e.Key]++
		}
	}
	counts := slices.Collect(maps.Values(remaining))
	perKey := max(1, sort.Search(j.maxChanges+1, func(limit int) bool {
		total := 0
		for _, n := range counts {
			total += min(n, limit)
		}
		return total > j.maxChanges
	})-1)
	j.entries = slices.DeleteFunc(j.entries, func(e *entry) bool {
		if !e.Time.Before(cutoff) {
			remaining[e.Key]--
			if remaining[e.Key] < perKey {
				return false
			}
		}
		delete(j.byID, e.ID)
		return true
	})
}

// Query returns the changes that match q and for which keep returns true. It ignores q.Key, because the journal does not
// know the names of keys.
func (j *Journal) Query(q admin.HistoryQuery, keep func(*admin.Change) bool) admin.History {
	defer j.lock()()
	h := admin.History{Changes: []admin.Change{}}
	failed := map[[2]string]bool{} // by function and revision: a later rollout failed, and its change is still to come
	for _, e := range slices.Backward(j.entries) {
		c := e.Change
		switch id := [2]string{e.Function, string(e.Revision)}; e.Action {
		case admin.ActionRolloutFailed:
			failed[[2]string{e.Function, e.Target}] = true
		case admin.ActionDeploy, admin.ActionPromote, admin.ActionRollback:
			c.Failed = failed[id]
			delete(failed, id)
		}
		switch {
		case e.Time.Before(q.Since):
			return h
		case !q.Until.IsZero() && !e.Time.Before(q.Until), q.Function != "" && e.Function != q.Function, !keep(&e.Change):
		case q.Limit > 0 && len(h.Changes) == q.Limit:
			h.More = true
			return h
		default:
			h.Changes = append(h.Changes, c)
		}
	}
	return h
}
