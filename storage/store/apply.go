package store

import (
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"
)

// forgetEvery is the number of log entries between deletions of expired request IDs.
const forgetEvery = 256

// Apply executes the command at an index of the log. If a command with the same ID was applied before, Apply changes
// nothing and returns the earlier result.
func (tx *Tx) Apply(index uint64, c *Command) (result Result) {
	if tx.Settings().ClosedAt != 0 {
		return Result{Failure: GroupClosed}
	}
	if c.closes() {
		return Result{Failure: tx.close(index)}
	}

	now := time.UnixMilli(c.Time).UTC()
	if index%forgetEvery == 0 {
		tx.forgetRequests(now)
	}
	for row := range tx.query("SELECT result FROM requests WHERE id = ?", c.ID[:]) {
		tx.fail(decoder.Unmarshal(row.ColumnRawBlob(0), &result))
		return result
	}
	if now.Sub(c.ID.time()) > RequestLifetime {
		return Result{Failure: RequestExpired}
	}
	if len(c.Ops) == 1 { // a single operation fails before it writes anything
		result = tx.applyOps(c.Ops, now)
	} else {
		tx.flushBuckets()
		tx.exec("SAVEPOINT command")
		if result = tx.applyOps(c.Ops, now); result.Failure != Succeeded {
			tx.exec("ROLLBACK TO command")
			tx.buckets, tx.settings = nil, nil
		}
		tx.exec("RELEASE command")
	}
	encoded, err := cbor.Marshal(result)
	tx.fail(err)
	tx.exec("INSERT INTO requests VALUES (?, ?)", c.ID[:], encoded)
	return result
}

func (tx *Tx) applyOps(ops []Op, now time.Time) (result Result) {
	for _, checks := range []bool{true, false} {
		for i := range ops {
			op := &ops[i]
			if (op.Kind == OpCheck) != checks {
				continue
			}
			r, failure := tx.applyOp(op, now)
			if failure != Succeeded {
				return Result{failure, i, []OpResult{r}}
			}
			if op.Kind <= OpAdd || op.Kind > OpSetPrimary {
				result.Ops = append(append(result.Ops, make([]OpResult, i-len(result.Ops))...), r)
			}
		}
	}
	return result
}

func (tx *Tx) applyOp(op *Op, now time.Time) (OpResult, Failure) {
	if e := extensionOf(op.Kind); e != nil {
		tx.use(e.layout().bit)
		return e.apply(tx, op, now)
	}
	switch op.Kind {
	case OpSweep:
		tx.sweep(now)
		return OpResult{}, Succeeded
	case OpSetPrimary:
		return OpResult{}, tx.setPrimary(op)
	}
	b := tx.Bucket(op.Bucket)
	if b == nil {
		b = tx.CreateBucket(Bucket{Name: op.Bucket, Limits: op.Limits, Created: now})
	}
	switch op.Kind {
	case OpConfigure:
		for op.Limits.Age != b.Limits.Age && tx.deleteAged(b, now) == sweepRows { // a longer TTL must not revive values
		}
		if op.Limits.Counted != b.Limits.Counted {
			tx.recount(b, op.Limits.Counted)
		}
		b.Limits, b.Removed, b.dirty = op.Limits, time.Time{}, true
	case OpRetire:
		b.Removed, b.dirty = now, true
	case OpDrop: // sweep deletes the entries, a few at a time
		tx.flushBuckets() // or the row would depend on how the replica groups commands into transactions
		tx.exec("UPDATE buckets SET name = NULL WHERE id = ?", b.id)
		delete(tx.buckets, b.Name)
	default:
		return tx.applyToKey(b, op, now)
	}
	return OpResult{}, Succeeded
}

func (tx *Tx) applyToKey(b *Bucket, op *Op, now time.Time) (OpResult, Failure) {
	history := tx.History(b, op.Key)
	var latest, current *Entry
	if len(history) > 0 {
		latest = history[len(history)-1]
	}
	if latest.HasValue(b.Limits, now) {
		current = latest
	}

	switch {
	case op.Kind == OpInsert && (current != nil || b.remembersDeletion(latest, now)):
		return OpResult{}, Succeeded
	case op.Kind == OpAdd && current != nil:
		current.Value = tx.Value(b, current.Position)
	}

	e, result, failure := op.Evaluate(current)
	if e == nil {
		return result, failure
	}

	// Reclaiming space may delete entries of this key too, so its history is read again.
	for !b.fits(e, history) {
		if tx.reclaim(b, now) == 0 {
			return OpResult{Number: b.Limits.Size}, BucketFull
		}
		history = tx.History(b, op.Key)
	}

	e.Version, e.Time, e.Position = Version{Number: tx.Settings().Number, Seq: b.Next}, now, b.Next
	tx.write(b, e, history)
	result.Version = e.Version
	return result, Succeeded
}

// remembersDeletion reports whether a key's latest entry, which may be nil, is a tombstone that still blocks OpInsert.
func (b *Bucket) remembersDeletion(latest *Entry, now time.Time) bool {
	isPlainTombstone := latest != nil && latest.Removed && latest.Type == ""
	return isPlainTombstone && now.Sub(latest.Time) < b.Limits.tombstoneAge()
}

// evicted returns the part of a key's history that the next write removes.
func (b *Bucket) evicted(history []*Entry) []*Entry {
	return history[:max(0, len(history)-max(0, b.Limits.History))]
}

// fits reports whether writing e keeps the bucket within its size limit, or at least does not enlarge it.
func (b *Bucket) fits(e *Entry, history []*Entry) bool {
	growth := e.Cost()
	for _, old := range b.evicted(history) {
		growth -= old.Cost()
	}
	return b.Limits.Size == 0 || growth <= 0 || b.Bytes+growth <= b.Limits.Size
}

// Import appends an entry with its original version and time, regardless of the size limit. It keeps the entry's
// position if that is not in use yet. The key's history is kept up to the bucket's limit.
func (tx *Tx) Import(b *Bucket, e Entry) {
	e.Size, e.Position = len(e.Value), max(e.Position, b.Next)
	tx.write(b, &e, tx.History(b, e.Key))
}

// AdvanceTo makes the next write use at least the given position.
func (b *Bucket) AdvanceTo(position uint64) { b.Next, b.dirty = max(b.Next, position), true }

// write stores e as the latest entry of its key. history holds the key's present entries.
func (tx *Tx) write(b *Bucket, e *Entry, history []*Entry) {
	keys, flags, expires := 0, 0, any(nil)
	if n := len(history); n > 0 && !history[n-1].Removed {
		keys--
	}
	evicted := b.evicted(history)
	for _, old := range evicted {
		tx.deleteRow(b, old)
	}
	if len(history) > len(evicted) {
		superseded := flagSuperseded
		if e.Removed {
			superseded |= flagKeyDeleted
		}
		tx.exec("UPDATE entries INDEXED BY by_key SET flags = flags | ?1, expires = NULL WHERE bucket = ?2 AND key = ?3 AND flags & ?1 != ?1", superseded, b.id, []byte(e.Key))
	}
	if e.Removed {
		flags, expires = flagRemoved, e.Time.Add(b.Limits.tombstoneAge()).UnixMilli()
	} else {
		keys++
		if e.Type != "" {
			if at, ok := Expiry(e.Type); ok {
				expires = at.UnixMilli()
			}
		}
	}
	if e.Quiet {
		flags |= flagQuiet
	}
	tx.exec("INSERT INTO entries VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
		b.rowID(e.Position), b.id, []byte(e.Key), flags, e.Version.Number, e.Version.Seq, e.Time.UnixMilli(), expires, []byte(e.Type), e.Value)
	b.Next, b.Bytes, b.dirty = e.Position+1, b.Bytes+e.Cost(), true
	tx.countKeys(b, e.Key, keys)
}

func (tx *Tx) deleteRow(b *Bucket, e *Entry) {
	tx.exec("DELETE FROM entries WHERE position = ?", b.rowID(e.Position))
	b.Bytes, b.dirty = b.Bytes-e.Cost(), true
}

func (tx *Tx) countKeys(b *Bucket, key string, delta int) {
	b.Keys += delta
	if delta != 0 && b.Limits.Counted {
		tx.countPrefix(b, key, delta)
	}
}

func (tx *Tx) countPrefix(b *Bucket, key string, delta int) {
	prefix, _, _ := strings.Cut(key, "/")
	tx.exec("INSERT INTO counts VALUES (?1, ?2, ?3) ON CONFLICT DO UPDATE SET keys = keys + ?3", b.id, []byte(prefix), delta)
}

// recount rebuilds or deletes a bucket's counts when Limits.Counted changes.
func (tx *Tx) recount(b *Bucket, counted bool) {
	tx.exec("DELETE FROM counts WHERE bucket = ?", b.id)
	if !counted {
		return
	}
	for row := range tx.query("SELECT key FROM entries WHERE position >= ? AND position < ? AND flags & ? = 0", b.rowID(0), b.rowID(b.Next), flagRemoved|flagSuperseded) {
		tx.countPrefix(b, string(row.ColumnRawBlob(0)), 1)
	}
}
