package store

import (
	"math"
	"time"
)

// Reads hide an expired value at once. Its space is freed by a Command, so that all replicas delete the same rows.

// sweepRows bounds each kind of deletion in one Command, because the Raft group waits for it.
const sweepRows = 1000

func (tx *Tx) sweep(now time.Time) {
	tx.forgetRequests(now)
	for _, b := range tx.Buckets() {
		tx.deleteAged(b, now)
	}
	tx.deleteExpired(now)
	for _, e := range tx.usedExtensions() {
		e.sweep(tx, now)
	}
	dropped := Bucket{id: tx.queryInt("SELECT min(id) FROM buckets WHERE name IS NULL")}
	if dropped.id == 0 {
		return
	}
	first, last := dropped.rowID(0), dropped.rowID(math.MaxUint64)
	tx.exec("DELETE FROM entries WHERE position IN (SELECT position FROM entries WHERE position BETWEEN ? AND ? ORDER BY position LIMIT ?)", first, last, sweepRows)
	if tx.queryInt("SELECT 1 FROM entries WHERE position BETWEEN ? AND ?", first, last) == 0 {
		tx.exec("DELETE FROM counts WHERE bucket = ?", dropped.id)
		tx.exec("DELETE FROM buckets WHERE id = ?", dropped.id)
		tx.deletedData = true
	}
}

func (tx *Tx) forgetRequests(now time.Time) {
	oldestValid := NewRequestID(now.Add(-RequestLifetime))
	tx.exec("DELETE FROM requests WHERE id IN (SELECT id FROM requests WHERE id < ? ORDER BY id LIMIT ?)", oldestValid[:6], sweepRows)
}

// deleteAged deletes the oldest entries that are past the bucket's TTL, and returns their number.
func (tx *Tx) deleteAged(b *Bucket, now time.Time) int {
	if b.Limits.Age <= 0 {
		return 0
	}
	var aged, current []*Entry
	for row := range tx.query("SELECT "+entryColumns+" FROM entries WHERE position >= ? AND position < ? LIMIT ?", b.rowID(0), b.rowID(b.Next), sweepRows) {
		e := scanEntry(row)
		if now.Sub(e.Time) <= b.Limits.Age {
			break
		}
		if aged = append(aged, e); row.ColumnInt(2)&(flagSuperseded|flagRemoved) == 0 {
			current = append(current, e)
		}
	}
	for _, e := range aged {
		tx.deleteRow(b, e)
	}
	for _, e := range current {
		tx.countKeys(b, e.Key, -1)
	}
	return len(aged)
}

// deleteExpired deletes keys whose latest entry is an expired value or an old tombstone, and returns their number.
func (tx *Tx) deleteExpired(now time.Time) int {
	type expiredKey struct {
		rowID       int64
		bucket, key string
		dropped     bool
	}
	var keys []expiredKey
	for row := range tx.query("SELECT position, name, key, name IS NULL FROM entries INDEXED BY by_expiry CROSS JOIN buckets ON id = bucket WHERE expires <= ? ORDER BY expires, position LIMIT ?", now.UnixMilli(), sweepRows) {
		keys = append(keys, expiredKey{row.ColumnInt64(0), row.ColumnText(1), string(row.ColumnRawBlob(2)), row.ColumnBool(3)})
	}
	for _, k := range keys {
		b := tx.Bucket(k.bucket)
		if k.dropped || b == nil {
			tx.exec("DELETE FROM entries WHERE position = ?", k.rowID)
			continue
		}
		tx.deleteKey(b, k.key)
	}
	return len(keys)
}

// deleteKey deletes all entries of a key, without leaving a tombstone.
func (tx *Tx) deleteKey(b *Bucket, key string) {
	history := tx.History(b, key)
	for _, e := range history {
		tx.deleteRow(b, e)
	}
	if n := len(history); n > 0 && !history[n-1].Removed {
		tx.countKeys(b, key, -1)
	}
}

// reclaim frees space in a full bucket, and returns the number of deletions. It deletes expired entries first, and then
// the history of deleted keys.
func (tx *Tx) reclaim(b *Bucket, now time.Time) int {
	if n := tx.deleteAged(b, now) + tx.deleteExpired(now); n > 0 {
		return n
	}
	var oldest *Entry
	for row := range tx.query("SELECT "+entryColumns+" FROM entries INDEXED BY deleted_history WHERE flags & 8 AND position >= ? AND position < ? ORDER BY position LIMIT 1", b.rowID(0), b.rowID(b.Next)) {
		oldest = scanEntry(row)
	}
	if oldest == nil {
		return 0
	}
	tx.deleteRow(b, oldest)
	return 1
}

// NextSweep returns the time from which OpSweep has entries to delete, or zero if nothing is going to expire.
func (tx *Tx) NextSweep() (next time.Time) {
	consider := func(after time.Duration, sql string, args ...any) {
		for row := range tx.query(sql, args...) {
			if at := time.UnixMilli(row.ColumnInt64(0)).Add(after); next.IsZero() || at.Before(next) {
				next = at
			}
		}
	}
	consider(0, "SELECT created FROM buckets WHERE name IS NULL")
	consider(0, "SELECT expires FROM entries INDEXED BY by_expiry WHERE expires IS NOT NULL ORDER BY expires LIMIT 1")
	for _, b := range tx.Buckets() {
		if b.Limits.Age > 0 {
			consider(b.Limits.Age+time.Millisecond, "SELECT time FROM entries WHERE position >= ? AND position < ? LIMIT 1", b.rowID(0), b.rowID(b.Next))
		}
	}
	for _, e := range tx.usedExtensions() {
		if at := e.nextSweep(tx); !at.IsZero() && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	return next
}
