package traffic

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee/node/admin"
)

const (
	retentionMinutes = 24 * 60

	// maxHistoryBytes limits the memory of the history. It holds a day of about 1,000 combinations of function, region
	// and revision that have requests in every minute. Beyond that, the oldest minutes are dropped.
	maxHistoryBytes = 64 << 20
	blockOverhead   = 64 // bytes of memory for a block, in addition to its data

	maxGroupings = 8
)

// block holds the statistics of one minute, as encoded by encodeMinute. A minute has several blocks if the node was
// restarted in it.
type block struct {
	minute int64
	data   []byte
}

// history holds the blocks of closed minutes.
type history struct {
	mu       sync.Mutex // guards the fields below; acquired before Recorder.mu
	blocks   []block    // sorted by minute
	bytes    int
	maxBytes int
	since    int64 // the first minute for which data may exist
}

// encodeMinute encodes a table that is grouped by function, region and revision. Each function and revision is written
// once, followed by the length of its rows, so that a query can skip them. A row is a region and its statistics.
func encodeMinute(t table) []byte {
	keys := slices.SortedFunc(maps.Keys(t), func(a, b key) int {
		return cmp.Or(cmp.Compare(a.function, b.function), cmp.Compare(a.revision, b.revision))
	})
	var b, rows []byte
	for i, k := range keys {
		rows = t[k].encode(appendBytes(rows, k.region))
		if i+1 == len(keys) || keys[i+1].function != k.function || keys[i+1].revision != k.revision {
			b, rows = appendBytes(appendBytes(appendBytes(b, k.function), k.revision), rows), rows[:0]
		}
	}
	return slices.Clone(b) // releases the spare capacity
}

func (h *history) addLocked(blocks ...block) {
	for _, b := range blocks {
		h.blocks = slices.Insert(h.blocks, h.indexLocked(b.minute+1), b)
		h.bytes += len(b.data) + blockOverhead
		h.since = min(h.since, b.minute)
	}
	for h.bytes > h.maxBytes {
		h.dropBeforeLocked(h.blocks[0].minute + 1)
	}
}

// indexLocked returns the index of the first block at or after a minute.
func (h *history) indexLocked(minute int64) int {
	i, _ := slices.BinarySearchFunc(h.blocks, minute, func(b block, m int64) int { return cmp.Compare(b.minute, m) })
	return i
}

func (h *history) dropBeforeLocked(minute int64) {
	n := h.indexLocked(minute)
	for _, b := range h.blocks[:n] {
		h.bytes -= len(b.data) + blockOverhead
	}
	h.blocks, h.since = slices.Delete(h.blocks, 0, n), max(h.since, minute)
}

// expire drops the minutes that are older than a day, and returns the first minute that is kept.
func (h *history) expire(now int64) (since int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dropBeforeLocked(now - retentionMinutes)
	h.since = min(h.since, now) // the clock may have been set back
	return h.since
}

// selection is a query for the statistics of one node. Times are in minutes since the Unix epoch.
type selection struct {
	From     int64            `json:"from"`
	To       int64            `json:"to"` // exclusive
	Step     int64            `json:"step"`
	Function string           `json:"function,omitempty"`
	Groups   []admin.Grouping `json:"groups"`
	Key      string           `json:"key,omitempty"` // ID of the user's key; "" = the admin socket
}

// query sums the selected statistics of the functions for which visible returns true. It also returns the first minute
// for which the node may have data.
func (r *Recorder) query(q *selection, visible func(function string) bool) (_ tables, since int64, _ error) {
	if q.Step < 1 || q.From > q.To || len(q.Groups) > maxGroupings {
		return nil, 0, errors.New("invalid query for traffic statistics")
	}
	r.flush()
	result := newTables(len(q.Groups))
	selected := func(function string) bool { return (q.Function == "" || q.Function == function) && visible(function) }

	r.history.mu.Lock()
	blocks, since := slices.Clone(r.history.blocks[r.history.indexLocked(q.From):r.history.indexLocked(q.To)]), r.history.since
	r.mu.Lock()
	for minute, open := range r.openMinutes {
		if minute < q.From || minute >= q.To {
			continue
		}
		for k, s := range open {
			k.minute = minute - minute%q.Step
			if selected(k.function) {
				for i, g := range q.Groups {
					result[i].at(k.project(g)).merge(s)
				}
			}
		}
	}
	r.mu.Unlock()
	r.history.mu.Unlock()

	names := interner{}
	for _, b := range blocks {
		if !b.addTo(result, q, selected, names) {
			return nil, 0, errMalformed
		}
		if result.size() > maxRows {
			return nil, 0, errTooManyRows
		}
	}
	return result, since, nil
}

// addTo adds the selected functions of a block to the result of a query. It reports whether the block is well-formed.
func (b block) addTo(result tables, q *selection, selected func(string) bool, names interner) bool {
	d := decoder{rest: b.data}
	k := key{minute: b.minute - b.minute%q.Step}
	for len(d.rest) > 0 {
		function, revision, rows := d.bytes(), d.bytes(), decoder{rest: d.bytes()}
		if k.function = names.get(function); !selected(k.function) {
			continue
		}
		k.revision = names.get(revision)
		for len(rows.rest) > 0 {
			k.region = names.get(rows.bytes())
			values := rows.bytes()
			for i, g := range q.Groups {
				if rows.failed || !result[i].at(k.project(g)).mergeEncoded(values) {
					return false
				}
			}
		}
	}
	return !d.failed
}
