package store

import (
	"errors"
	"io"
)

// Salvage copies the entries of a damaged database that are still readable into an empty one. It returns the number of
// keys and pages that are missing afterwards. A key whose latest entry is unreadable is left out with its history. Salvage
// fails if the list of buckets or of SQL databases is itself unreadable. Commits that were lost with the write-ahead log
// are not counted. The caller must not write to from.
func Salvage(from, to *DB) (lostKeys int, err error) {
	from.Release()
	from.commits.acceptLoss.Store(true)
	defer func() { from.commits.acceptLoss.Store(false); from.Release() }()

	var buckets []*Bucket
	var settings Settings
	if err := from.View(func(tx *Tx) error { buckets, settings = tx.Buckets(), tx.Settings(); return nil }); err != nil {
		return 0, err
	}
	if err := to.Update(NoSync, func(tx *Tx) error { tx.SetSettings(settings); return nil }); err != nil {
		return 0, err
	}

	for _, source := range buckets {
		target, err := salvageBucket(from, to, source)
		if err != nil {
			return 0, err
		}
		lostKeys += max(0, source.Keys-target.Keys)
		if err := to.noteLoss(Loss{Name: source.Name, Count: source.Keys - target.Keys}); err != nil {
			return 0, err
		}
	}

	for _, e := range extensions {
		if settings.Uses&e.layout().bit != 0 {
			lost, err := e.salvage(from, to)
			if err != nil {
				return 0, err
			}
			lostKeys += lost
		}
	}
	return lostKeys, nil
}

// salvageBucket copies the readable entries of a bucket, and returns the new bucket.
func salvageBucket(from, to *DB, source *Bucket) (target *Bucket, err error) {
	const maxEntriesPerRead = 1000
	position := uint64(1) // of the next entry; 0 after a read that found none
	limit := maxEntriesPerRead
	gap := uint64(1) // grows with each unreadable position in a row

	// Load calls this function again and again, until it returns io.EOF or fails.
	err = to.Load(func(tx *Tx) (size int, err error) {
		if target = tx.Bucket(source.Name); target == nil {
			target = tx.CreateBucket(Bucket{
				Name:    source.Name,
				Limits:  source.Limits,
				Created: source.Created,
				Removed: source.Removed,
			})
		}
		if position == 0 || position >= source.Next {
			tx.deleteOrphanedHistory(target)
			return 0, io.EOF
		}

		var page []salvagedEntry
		switch err := from.View(func(tx *Tx) error { page = tx.entriesFrom(source, position, limit); return nil }); {
		case errors.Is(err, ErrDamaged) && limit > 1:
			limit = 1 // approach the damaged page one entry at a time
			return 0, nil
		case errors.Is(err, ErrDamaged):
			position, gap = position+1+gap/64, gap+1 // positions may be sparse, so the steps grow
			return 0, nil
		case err != nil:
			return 0, err
		}

		position, limit, gap = 0, min(2*limit, maxEntriesPerRead), 1
		for _, e := range page {
			tx.Import(target, *e.Entry)

			// Import stores each entry as the latest of its key. The original flag lets deleteOrphanedHistory find the keys
			// whose later entry was lost.
			if e.superseded {
				tx.exec("UPDATE entries SET flags = flags | ? WHERE position = ?", flagSuperseded, target.rowID(e.Position))
			}
			position, size = e.Position+1, size+e.Size+entryOverhead
		}
		return size, nil
	})
	return target, err
}

type salvagedEntry struct {
	*Entry
	superseded bool
}

// entriesFrom reads entries without using an index and without looking past the last one that it returns.
func (tx *Tx) entriesFrom(b *Bucket, position uint64, limit int) (list []salvagedEntry) {
	size := 0
	for row := range tx.query("SELECT "+entryColumns+", value FROM entries WHERE position >= ? AND position < ?", b.rowID(position), b.rowID(b.Next)) {
		e := scanEntry(row)
		if list, size = append(list, salvagedEntry{e, row.ColumnInt(2)&flagSuperseded != 0}), size+e.Size; len(list) == limit || size > maxPageBytes {
			break
		}
	}
	return list
}

// deleteOrphanedHistory deletes the keys whose latest entry was lost. An earlier value must not become current again.
func (tx *Tx) deleteOrphanedHistory(b *Bucket) {
	var keys []string
	for row := range tx.query(`SELECT key FROM entries AS e WHERE position >= ? AND position < ? AND flags & ? AND NOT EXISTS
		(SELECT 1 FROM entries INDEXED BY by_key WHERE bucket = e.bucket AND key = e.key AND position > e.position)`, b.rowID(0), b.rowID(b.Next), flagSuperseded) {
		keys = append(keys, string(row.ColumnRawBlob(0)))
	}
	for _, key := range keys {
		tx.deleteKey(b, key)
	}
}
