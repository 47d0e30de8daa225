package store

import (
	"errors"
	"fmt"

	"github.com/ncruces/go-sqlite3"
)

// maxRewriteBytes is the amount of remaining data up to which Erase rewrites the database. A rewrite takes that much
// memory, and writes wait for it.
const maxRewriteBytes = 32 << 20

// DeletedData reports whether this transaction has deleted the last rows of something that must be erased from the file,
// such as a dropped bucket or the database of a tenant.
func (tx *Tx) DeletedData() bool { return tx.deletedData }

// Erase removes deleted data from the file and the write-ahead log. One call takes a bounded time, and must be repeated
// until it reports that it is done.
//
// A small database is rewritten. In a large one, SQLite has overwritten the deleted rows in pages that are still in use,
// and Erase cuts off all other pages. That can leave fragments in pages that were reused, but none of a tenant (tenant.go).
func (db *DB) Erase() (done bool, err error) { return db.erase(maxRewriteBytes) }

func (db *DB) erase(maxRewrite int64) (done bool, err error) {
	var rewrite, more bool
	if err := db.Update(NoSync, func(tx *Tx) error {
		used := (tx.queryInt("PRAGMA page_count") - tx.queryInt("PRAGMA freelist_count")) * tx.queryInt("PRAGMA page_size")
		if rewrite = used <= maxRewrite && !db.spotless; !rewrite {
			more = tx.Shrink(0)
		}
		return nil
	}); err != nil || more {
		return false, err
	}
	return db.checkpoint(rewrite)
}

const reclaimStepPages = 128

// Reclaim returns some unused pages to the file system at once, and reports whether another call is worthwhile. The pages that
// it moves pass through the write-ahead log, so it takes steps that fit on a disk that is almost full.
func (db *DB) Reclaim() (more bool, err error) {
	var unused int64
	if err := db.View(func(tx *Tx) error { unused = tx.queryInt("PRAGMA freelist_count"); return nil }); err != nil || unused < 2*reclaimStepPages {
		return false, err
	}
	if err := db.Update(NoSync, func(tx *Tx) error {
		tx.exec(fmt.Sprintf("PRAGMA incremental_vacuum(%d)", reclaimStepPages))
		return nil
	}); err != nil {
		return false, err
	}
	return db.checkpoint(false)
}

// UnusedBytes returns the space that further calls of Reclaim can return.
func (db *DB) UnusedBytes() (unused int64, err error) {
	err = db.View(func(tx *Tx) error {
		unused = max(0, tx.queryInt("PRAGMA freelist_count")-2*reclaimStepPages) * pageBytes
		return nil
	})
	return unused, err
}

// checkpoint empties the write-ahead log unless it has readers, and optionally rewrites the database.
func (db *DB) checkpoint(rewrite bool) (done bool, err error) {
	db.writing <- struct{}{}
	defer func() { <-db.writing }()
	if db.writer == nil { // it was closed just now
		return false, nil
	}
	c := db.writer.sqlite
	// Readers keep the old pages alive. The first checkpoint finds out whether there are any before the work is done.
	if done, err = truncateLog(c); done && rewrite {
		if err = classify(c.Exec("VACUUM")); err == nil {
			db.spotless = db.writer.zeroesPages
			done, err = truncateLog(c)
		}
	}
	if done && err == nil { // the cached pages are not scrubbed, and would return to the log with their next change
		err = classify(c.ReleaseMemory())
	}
	if err != nil {
		db.writer.close()
		db.writer = nil
	}
	return done && err == nil, err
}

// truncateLog empties the write-ahead log. It waits only briefly for readers, because writes wait for it.
func truncateLog(c *sqlite3.Conn) (done bool, err error) {
	if err := c.Exec("PRAGMA busy_timeout = 50"); err != nil {
		return false, classify(err)
	}
	_, _, err = c.WALCheckpoint("main", sqlite3.CHECKPOINT_TRUNCATE)
	done = err == nil
	if errors.Is(err, sqlite3.BUSY) {
		err = nil
	}
	return done, classify(errors.Join(err, c.Exec(setBusyTimeout)))
}
