package store

import (
	"slices"
	"time"

	"github.com/ncruces/go-sqlite3"
)

const (
	entryColumns = "position, key, flags, number, seq, time, type, length(value)"

	maxPageBytes   = 4 << 20 // a Scan stops after this many bytes of values
	maxScannedRows = 50_000  // rows that a Scan examines; about 20 ms
	// maxIndexedRows is how many entries with a prefix a Scan sorts by position, rather than reading the whole bucket.
	maxIndexedRows = 4096
)

// scanEntry reads entryColumns and an optional value.
func scanEntry(row *sqlite3.Stmt) *Entry {
	flags := row.ColumnInt(2)
	e := &Entry{
		Position: uint64(row.ColumnInt64(0)) & (1<<positionBits - 1),
		Key:      string(row.ColumnRawBlob(1)),
		Removed:  flags&flagRemoved != 0,
		Quiet:    flags&flagQuiet != 0,
		Version:  Version{Number: uint64(row.ColumnInt64(3)), Seq: uint64(row.ColumnInt64(4))},
		Time:     time.UnixMilli(row.ColumnInt64(5)).UTC(),
		Type:     string(row.ColumnRawBlob(6)),
		Size:     row.ColumnInt(7),
	}
	if row.ColumnCount() > 8 {
		e.Value = row.ColumnBlob(8, nil)
	}
	return e
}

// Get returns the latest entry of a key, which may be a tombstone or have expired. It returns nil if there is none.
func (tx *Tx) Get(b *Bucket, key string) *Entry {
	for row := range tx.query("SELECT "+entryColumns+", value FROM entries INDEXED BY by_key WHERE bucket = ? AND key = ? ORDER BY position DESC LIMIT 1", b.id, []byte(key)) {
		return scanEntry(row)
	}
	return nil
}

// Peek is Get, but leaves out a value of more than maxBytes, which SQLite then does not load either.
func (tx *Tx) Peek(b *Bucket, key string, maxBytes int64) *Entry {
	const value = "CASE WHEN length(value) <= ? THEN value END"
	for row := range tx.query("SELECT "+entryColumns+", "+value+" FROM entries INDEXED BY by_key WHERE bucket = ? AND key = ? ORDER BY position DESC LIMIT 1", maxBytes, b.id, []byte(key)) {
		return scanEntry(row)
	}
	return nil
}

// History returns the entries of a key without their values, oldest first.
func (tx *Tx) History(b *Bucket, key string) (list []*Entry) {
	for row := range tx.query("SELECT "+entryColumns+" FROM entries INDEXED BY by_key WHERE bucket = ? AND key = ? ORDER BY position", b.id, []byte(key)) {
		list = append(list, scanEntry(row))
	}
	return list
}

// Value returns the value of the entry at a position.
func (tx *Tx) Value(b *Bucket, position uint64) []byte {
	for row := range tx.query("SELECT value FROM entries WHERE position = ?", b.rowID(position)) {
		return row.ColumnBlob(0, nil)
	}
	return nil
}

// Range selects the entries for Scan.
type Range struct {
	Prefix     string
	From       uint64 // first position
	Limit      int    // maximum number of entries
	Values     bool   // read the values too
	Tombstones bool   // include tombstones
	History    bool   // include superseded entries
}

// Scan returns entries in write order, and the position at which to continue, or 0 at the end of the bucket. A page may
// be short or empty before the end. A key that is written again moves to the end, so a reader who continues to the end
// misses none.
func (tx *Tx) Scan(b *Bucket, r Range) (list []*Entry, next uint64) {
	excluded, size := 0, 0
	if !r.Tombstones {
		excluded |= flagRemoved
	}
	if !r.History {
		excluded |= flagSuperseded
	}
	low, high := prefixBounds(r.Prefix)

	// visit adds a row if the range selects it. Once the page is full, it sets next to that row and returns false.
	visit := func(row *sqlite3.Stmt, examined int) bool {
		if len(list) == r.Limit || size > maxPageBytes || examined == maxScannedRows {
			next = uint64(row.ColumnInt64(0)) & (1<<positionBits - 1) // the low bits of a row ID are its position
			return false
		}

		if key := row.ColumnRawBlob(1); row.ColumnInt(2)&excluded == 0 && string(key) >= r.Prefix && string(key) < string(high) {
			e := scanEntry(row)
			if r.Values && e.Size > 0 {
				e.Value, size = tx.Value(b, e.Position), size+e.Size
			}
			list = append(list, e)
		}
		return true
	}

	if rowIDs, ok := tx.indexedRows(b, r, low, high); ok {
		for _, id := range rowIDs {
			for row := range tx.query("SELECT "+entryColumns+" FROM entries WHERE position = ?", id) {
				// indexedRows has already bounded the work, so these rows do not count towards maxScannedRows.
				if !visit(row, 0) {
					return list, next
				}
			}
		}
		return list, 0
	}

	examined := 0
	for row := range tx.query("SELECT "+entryColumns+" FROM entries WHERE position >= ? AND position < ?", b.rowID(r.From), b.rowID(b.Next)) {
		if !visit(row, examined) {
			break
		}
		examined++
	}
	return list, next
}

// indexedRows returns the sorted primary keys in a range, if the key index is the cheaper way to find them.
func (tx *Tx) indexedRows(b *Bucket, r Range, low, high []byte) (rowIDs []int64, ok bool) {
	if r.Prefix == "" || r.From+maxIndexedRows/4 > b.Next {
		return nil, false
	}
	matched := 0
	for row := range tx.query("SELECT position FROM entries INDEXED BY by_key WHERE bucket = ? AND key >= ? AND key < ?", b.id, low, high) {
		matched++
		if matched > maxIndexedRows {
			return nil, false
		}
		if id := row.ColumnInt64(0); id >= b.rowID(r.From) {
			rowIDs = append(rowIDs, id)
		}
	}
	slices.Sort(rowIDs)
	return rowIDs, true
}

// prefixBounds returns the range of keys with a prefix. Keys are UTF-8, which never contains the byte 0xFF.
func prefixBounds(prefix string) (low, high []byte) { return []byte(prefix), []byte(prefix + "\xff") }

// ScanKeys returns up to limit current values with a prefix in key order, without their data, starting at the key from.
// next is the key at which to continue, or "" at the end. A page may be short before the end.
func (tx *Tx) ScanKeys(b *Bucket, prefix, from string, limit int, now time.Time) (list []*Entry, next string) {
	_, high := prefixBounds(prefix)
	examined := 0
	for row := range tx.query("SELECT "+entryColumns+" FROM entries INDEXED BY by_key WHERE bucket = ? AND key >= ? AND key < ? ORDER BY key", b.id, []byte(max(prefix, from)), high) {
		if row.ColumnInt(2)&flagSuperseded != 0 {
			continue
		}
		e := scanEntry(row)
		hasValue := e.HasValue(b.Limits, now)
		examined++
		if (hasValue && len(list) == limit) || examined > maxScannedRows {
			return list, e.Key
		}
		if hasValue {
			list = append(list, e)
		}
	}
	return list, ""
}
