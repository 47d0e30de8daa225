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
		aged = append(aged, e)
		if row.ColumnInt(2)&(flagSuperseded|flagRemoved) == 0 {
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

// EntryBytes returns the most that the command can add to the size of buckets.
func (c *Command) EntryBytes() (n int64) {
	for i := range c.Ops {
		if e := c.Ops[i].largestEntry(); e != nil {
			n += e.Cost()
		}
	}
	return n
}

// largestEntry returns nil if the operation writes no entry.
func (op *Op) largestEntry() *Entry {
	if op.Kind > OpTombstone || op.Kind == OpCheck {
		return nil
	}
	e := &Entry{Key: op.Key, Type: op.Type, Size: len(op.Value), Removed: op.Kind == OpDelete || op.Kind == OpTombstone}
	if op.Kind == OpAdd {
		e.Size = 64 // the longest sum, and the expiry that it may inherit
	}
	return e
}

// EvictingBucket names a bucket in which a command might make room by deleting expired entries, or returns "". pending is the
// sum of EntryBytes over the commands that have yet to be applied, including this one.
func (tx *Tx) EvictingBucket(c *Command, pending int64, now time.Time) string {
	for i := range c.Ops {
		op := &c.Ops[i]
		e := op.largestEntry()
		if e == nil {
			continue
		}
		b := Bucket{Limits: op.Limits}
		var history []*Entry
		if stored := tx.Bucket(op.Bucket); stored != nil {
			b, history = *stored, tx.History(stored, op.Key)
		}
		b.Bytes += pending - e.Cost()
		if b.fits(e, history) {
			continue
		}
		if due := tx.NextSweep(); !due.IsZero() && !due.After(now) {
			return op.Bucket
		}
	}
	return ""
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
