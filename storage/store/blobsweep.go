package store

import (
	"math"
	"time"
)

// One sweep deletes up to sweepChunks chunks and sweepBlobRows other rows, because the Raft group waits for it. A small
// chunk counts as a fraction.
const (
	sweepChunks   = 16
	sweepBlobRows = 200
)

// dropBlobStore frees a store's name, and leaves its rows to the sweeps from a time on.
func (tx *Tx) dropBlobStore(s *BlobStore, from time.Time) {
	s.Removed = from
	tx.saveBlobStore(s)
	tx.exec("UPDATE blob_stores SET name = NULL WHERE id = ?", s.id)
}

// nextBlobSweep returns the time from which sweepBlobs has something to delete, or zero if nothing is going to expire.
func (tx *Tx) nextBlobSweep() (next time.Time) {
	for row := range tx.query(`SELECT min(iif(name IS NULL, removed,
		(SELECT min(expires) FROM blobs INDEXED BY blobs_by_expiry WHERE store = s.id AND expires IS NOT NULL))) FROM blob_stores AS s`) {
		if at := row.ColumnInt64(0); at != 0 {
			next = time.UnixMilli(at)
		}
	}
	return next
}

// sweepBlobs deletes expired uploads, garbage and dropped stores. The garbage of the store named urgent is deleted before
// its time.
func (tx *Tx) sweepBlobs(urgent string, now time.Time) {
	var stores []*BlobStore
	for row := range tx.query(selectBlobStores + "ORDER BY id") {
		stores = append(stores, scanBlobStore(row))
	}
	budget := sweepBudget{sweepChunks * BlobChunkBytes, sweepBlobRows}
	for _, s := range stores {
		for budget.bytes > 0 && budget.rows > 0 {
			b := tx.nextToSweep(s, s.Name == urgent, now)
			if b == nil {
				break
			}
			tx.sweepBlob(s, b, &budget, now)
		}
		tx.saveBlobStore(s)
		if s.Name == "" && !s.Removed.After(now) && tx.nextToSweep(s, false, now) == nil {
			tx.exec("DELETE FROM blob_changes WHERE store = ?", s.id)
			tx.exec("DELETE FROM blob_stores WHERE id = ?", s.id)
			tx.deletedData = true
		}
	}
}

type sweepBudget struct{ bytes, rows int64 }

func (tx *Tx) nextToSweep(s *BlobStore, urgent bool, now time.Time) *Blob {
	const byExpiry = "INDEXED BY blobs_by_expiry WHERE store = ? AND "
	switch {
	case s.Name == "" && s.Removed.After(now):
		return nil
	case s.Name == "":
		if b := tx.findBlob(byExpiry+"expires <= ? ORDER BY expires, id LIMIT 1", s.id, int64(math.MaxInt64)); b != nil {
			return b
		}
		return tx.findBlob("INDEXED BY blobs_by_key WHERE state = 2 AND store = ? ORDER BY key LIMIT 1", s.id)
	case urgent:
		return tx.findBlob(byExpiry+"expires IS NOT NULL AND state = ? ORDER BY expires, id LIMIT 1", s.id, int(blobGarbage))
	}
	return tx.findBlob(byExpiry+"expires <= ? ORDER BY expires, id LIMIT 1", s.id, now.UnixMilli())
}

// sweepBlob takes one step in deleting a blob: it deletes its last chunk, or a part that has none left, or its row.
func (tx *Tx) sweepBlob(s *BlobStore, b *Blob, budget *sweepBudget, now time.Time) {
	budget.rows--
	if b.state != blobGarbage {
		tx.discardBlob(s, b, now)
		return
	}
	target := b
	if part := tx.findBlob("INDEXED BY blobs_by_parent WHERE parent != 0 AND parent = ? ORDER BY start DESC, part DESC LIMIT 1", b.id); part != nil {
		target = part
	}
	var chunk, size int64
	for row := range tx.query("SELECT id, length(data) FROM blob_chunks WHERE id BETWEEN ? AND ? ORDER BY id DESC LIMIT 1", target.chunkID(0), target.chunkID(1<<chunkBits-1)) {
		chunk, size = row.ColumnInt64(0), row.ColumnInt64(1)
	}
	if chunk == 0 {
		tx.exec("DELETE FROM blobs WHERE id = ?", target.id)
		return
	}
	tx.exec("DELETE FROM blob_chunks WHERE id = ?", chunk)
	s.Garbage, budget.bytes = s.Garbage-size, budget.bytes-size
}
