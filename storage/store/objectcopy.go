package store

import (
	"encoding/binary"
	"errors"
	"iter"
)

// An object is copied to another cell in rounds, each from one snapshot. The first round has everything, and each later one
// has what has changed since the previous one. The parts of a round can be applied in any order and more than once.

// copyPartBytes is the size from which a part is complete.
const copyPartBytes = 512 << 10

// CopyHeader describes an object in one snapshot. Its times are in Unix milliseconds.
type CopyHeader struct {
	_ struct{} `cbor:",toarray"`

	Number, Version, Oldest       uint64 // Number is the Tx.BookmarkNumber
	Pages                         uint32
	Created, Modified, OldestTime int64
	FirstChange, NextChange       int64 // the counters that bound the history
	HistoryBytes                  int64
	UndoPoints                    [][undoPointColumns]int64

	Name    string
	Alarm   Alarm
	Retries int
	Due     int64
}

const (
	undoPointNames   = "version, pages, floor, modified, replaced, expires, change_bytes, folded_bytes"
	undoPointColumns = 8
)

// CopyHeader describes an object, or returns nil if it stores nothing.
func (tx *Tx) CopyHeader(object string) *CopyHeader {
	d := tx.Database(object)
	if d == nil {
		return nil
	}

	details := tx.ObjectDetails(d)
	h := &CopyHeader{
		Number:       tx.BookmarkNumber(object),
		Version:      d.Version,
		Oldest:       d.Oldest,
		Pages:        d.Pages,
		Created:      storedTime(d.Created),
		Modified:     storedTime(d.Modified),
		OldestTime:   storedTime(d.OldestTime),
		NextChange:   d.nextChange,
		HistoryBytes: d.HistoryBytes,
		Name:         details.Name,
		Alarm:        details.Alarm,
		Retries:      details.Retries,
		Due:          storedTime(details.Due),
	}

	// The history ends with the last published version.
	for row := range tx.query("SELECT position, version FROM changes WHERE position >= ? AND position < ? ORDER BY position DESC", d.changeRow(0), d.changeRow(d.nextChange)) {
		if uint64(row.ColumnInt64(1)) <= d.Version {
			break
		}
		h.NextChange = row.ColumnInt64(0) - d.changeRow(0) // the part of an unpublished transaction
	}
	h.FirstChange = h.NextChange
	if first, ok := tx.endOfHistory(d, "ASC"); ok {
		h.FirstChange = first.position - d.changeRow(0)
	}

	if tx.uses(Undo) {
		h.UndoPoints = tx.undoPointRows(d)
	}
	return h
}

// undoPointRows returns the columns undoPointNames of the undo points that are still in force.
func (tx *Tx) undoPointRows(d *Database) (points [][undoPointColumns]int64) {
	for row := range tx.query("SELECT "+undoPointNames+" FROM undo_points WHERE db = ? AND expires != 0 ORDER BY version", d.id) {
		var point [undoPointColumns]int64
		for i := range point {
			point[i] = row.ColumnInt64(i)
		}
		points = append(points, point)
	}
	return points
}

func (h *CopyHeader) isValid() bool {
	validHistory := 0 <= h.FirstChange && h.FirstChange <= h.NextChange && h.NextChange < 1<<changeBits
	return h.Pages <= MaxPages && validHistory && h.Retries >= 0
}

// Size returns the bytes of the object with its history.
func (h *CopyHeader) Size() int64 { return int64(h.Pages)*PageSize + h.HistoryBytes }

// HasVersionOf reports whether two headers, which may be nil, stand for the same pages and alarm. A failed attempt changes
// the alarm without a commit.
func (h *CopyHeader) HasVersionOf(other *CopyHeader) bool {
	if h == nil || other == nil {
		return h == other
	}

	samePages := h.Version == other.Version && h.Created == other.Created
	sameAlarm := h.Alarm == other.Alarm && h.Retries == other.Retries
	return samePages && sameAlarm
}

// Continues reports whether the history says what has changed since an earlier header, which may be nil.
func (h *CopyHeader) Continues(earlier *CopyHeader) bool {
	if earlier == nil || h.Created != earlier.Created {
		return false
	}

	inHistory := h.Oldest <= earlier.Version && earlier.Version <= h.Version
	return inHistory && earlier.Pages > 0
}

// CopyPart is a part of a round.
type CopyPart struct {
	Round     int         `cbor:"1,keyasint,omitempty"`
	Pages     Diff        `cbor:"2,keyasint,omitempty"` // the differences are from pages of zeros
	Changes   []copiedRow `cbor:"3,keyasint,omitempty"`
	UndoPages []copiedRow `cbor:"4,keyasint,omitempty"`
}

// copiedRow is a row of the table changes or undo_pages.
type copiedRow struct {
	_ struct{} `cbor:",toarray"`

	Index   int64 // the counter of the change, or the number of the page
	Version uint64
	Time    int64
	Pages   uint32
	Diff    Diff
}

// validate accepts nil.
func (p *CopyPart) validate() error {
	if p == nil {
		return nil
	}
	return errors.Join(p.Pages.validate(), validateRows(p.Changes, 1<<changeBits-1), validateRows(p.UndoPages, MaxPages))
}

func validateRows(rows []copiedRow, end int64) error {
	for _, r := range rows {
		if r.Index < 0 || r.Index >= end || r.Diff.validate() != nil {
			return errors.New("invalid history in the copy of an object")
		}
	}
	return nil
}

// CopyParts yields the parts of a round. h is the object's header in this transaction. earlier is nil for the first round,
// and otherwise a header that h continues.
func (tx *Tx) CopyParts(object string, h, earlier *CopyHeader) iter.Seq[*CopyPart] {
	return func(yield func(*CopyPart) bool) {
		d := tx.Database(object)
		if d == nil { // the transaction has failed
			return
		}

		w := partWriter{tx: tx, d: d, part: &CopyPart{}, yield: yield}
		firstChange, folded := h.FirstChange, true
		if earlier != nil {
			firstChange, folded = earlier.NextChange, earlier.FirstChange != h.FirstChange
		}

		if !w.addPages(earlier) || !w.addChanges(firstChange, h.NextChange) {
			return
		}
		// Trimming the history folds its oldest changes into the undo pages, which must then be sent again.
		if folded && !w.addUndoPages() {
			return
		}
		if w.size > 0 {
			yield(w.part)
		}
	}
}

// partWriter cuts a round into parts. Its methods report whether the consumer wants more.
type partWriter struct {
	tx    *Tx
	d     *Database
	part  *CopyPart
	size  int
	yield func(*CopyPart) bool
}

func (w *partWriter) added(size int) bool {
	w.size += size
	if w.size < copyPartBytes {
		return true
	}
	full := w.part
	w.part, w.size = &CopyPart{}, 0
	return w.tx.err == nil && w.yield(full)
}

func (w *partWriter) addPages(earlier *CopyHeader) bool {
	end, firstAdded, changed := w.d.Pages, uint32(0), map[uint32]bool{}
	if earlier != nil {
		end, firstAdded = max(end, earlier.Pages), end // the pages that were cut off become zeros
		for c := range w.tx.changesAfter(w.d, earlier.Version, true) {
			firstAdded = min(firstAdded, c.PagesBefore)
			for number := range c.Diff.Pages() {
				changed[number] = true
			}
		}
	}
	page := make([]byte, PageSize)
	for number := range end {
		if number < firstAdded && !changed[number] {
			continue
		}
		w.tx.ReadPage(w.d, number, page)
		w.part.Pages = appendRuns(binary.AppendUvarint(w.part.Pages, uint64(number)), zeroPage[:], page)
		if !w.added(PageSize) {
			return false
		}
	}
	return true
}

func (w *partWriter) addChanges(first, end int64) bool {
	for row := range w.tx.query("SELECT * FROM changes WHERE position >= ? AND position < ?", w.d.changeRow(first), w.d.changeRow(end)) {
		r := copiedRow{
			Index:   row.ColumnInt64(0) - w.d.changeRow(0),
			Version: uint64(row.ColumnInt64(1)),
			Time:    row.ColumnInt64(2),
			Pages:   uint32(row.ColumnInt64(3)),
			Diff:    row.ColumnBlob(4, nil),
		}
		w.part.Changes = append(w.part.Changes, r)
		if !w.added(len(r.Diff) + entryOverhead) {
			return false
		}
	}
	return true
}

func (w *partWriter) addUndoPages() bool {
	for _, p := range w.tx.UndoPoints(w.d) {
		for row := range w.tx.query("SELECT * FROM undo_pages WHERE position >= ? AND position < ?", p.pageRow(0), p.pageRow(MaxPages)) {
			r := copiedRow{Index: row.ColumnInt64(0) - p.pageRow(0), Version: p.Version, Diff: row.ColumnBlob(1, nil)}
			w.part.UndoPages = append(w.part.UndoPages, r)
			if !w.added(len(r.Diff) + entryOverhead) {
				return false
			}
		}
	}
	return true
}

// writeCopyPart changes d, which the caller must save.
func (tx *Tx) writeCopyPart(d *Database, p *CopyPart) {
	for number, runs := range p.Pages.Pages() {
		page := zeroPage
		runs.Apply(page[:])
		tx.writePage(d, number, page[:])
		d.Pages = max(d.Pages, number+1)
	}
	for _, r := range p.Changes {
		tx.exec("INSERT OR IGNORE INTO changes VALUES (?, ?, ?, ?, ?)", d.changeRow(r.Index), r.Version, r.Time, int64(r.Pages), []byte(r.Diff))
		d.HistoryBytes += tx.queryInt("SELECT changes()") * (int64(len(r.Diff)) + entryOverhead)
		d.nextChange = max(d.nextChange, r.Index+1)
	}
	for _, r := range p.UndoPages {
		point := UndoPoint{id: tx.copiedUndoPoint(d, r.Version)}
		tx.exec("INSERT OR REPLACE INTO undo_pages VALUES (?, ?)", point.pageRow(uint32(r.Index)), []byte(r.Diff))
	}
}

// copiedUndoPoint returns the ID of an undo point, which it creates as an expired one if necessary.
func (tx *Tx) copiedUndoPoint(d *Database, version uint64) int64 {
	tx.use(Undo)
	tx.exec("INSERT OR IGNORE INTO undo_points VALUES (NULL, ?, ?, 0, 0, 0, 0, 0, 0, 0)", d.id, version)
	return tx.queryInt("SELECT id FROM undo_points WHERE db = ? AND version = ?", d.id, version)
}

// completeCopy changes d, which the caller must save.
func (tx *Tx) completeCopy(d *Database, h *CopyHeader) {
	const trimmed = " FROM changes WHERE position >= ? AND position < ?" // by the source, after it had sent them
	d.HistoryBytes -= tx.queryInt("SELECT sum(length(diff) + ?)"+trimmed, entryOverhead, d.changeRow(0), d.changeRow(h.FirstChange))
	tx.exec("DELETE"+trimmed, d.changeRow(0), d.changeRow(h.FirstChange))
	for _, p := range h.UndoPoints {
		id := tx.copiedUndoPoint(d, uint64(p[0]))
		tx.exec("UPDATE undo_points SET ("+undoPointNames+") = (?, ?, ?, ?, ?, ?, ?, ?) WHERE id = ?", p[0], p[1], p[2], p[3], p[4], p[5], p[6], p[7], id)
		d.HistoryBytes += tx.queryInt("SELECT folded_bytes FROM undo_points WHERE id = ?", id)
	}
	d.Version, d.Pages, d.Modified = h.Version, h.Pages, timeAt(h.Modified)
	d.Oldest, d.OldestTime, d.nextChange = h.Oldest, timeAt(h.OldestTime), max(d.nextChange, h.NextChange)
	tx.exec("UPDATE databases SET created = ? WHERE id = ?", h.Created, d.id)
	tx.setObjectDetails(d.object, ObjectDetails{}, ObjectDetails{
		Name:    h.Name,
		Alarm:   h.Alarm,
		Retries: h.Retries,
		Due:     timeAt(h.Due),
	})
}
