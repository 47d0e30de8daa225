package store

import (
	"errors"
	"fmt"
	"time"
)

// blobExtension implements the Extension Blobs.
type blobExtension struct{}

// A store without a name was dropped, and is swept from the time in its column removed on. A chunk's ID is its blob's ID
// in the high bits and its index in the low bits.
var blobLayout = &layout{
	bit:     Blobs,
	firstOp: OpBlobChunk,
	lastOp:  OpBlobMove,
	tables:  []table{{12, "blob_stores", 14}, {13, "blobs", 13}, {14, "blob_chunks", 2}, {15, "blob_changes", 3}},
	schema: `
CREATE TABLE blob_stores (
	id INTEGER PRIMARY KEY, name TEXT UNIQUE, created INTEGER NOT NULL, removed INTEGER NOT NULL,
	objects INTEGER NOT NULL, bytes INTEGER NOT NULL, pending INTEGER NOT NULL, garbage INTEGER NOT NULL,
	location TEXT NOT NULL, epoch INTEGER NOT NULL,
	phase INTEGER NOT NULL, other TEXT NOT NULL, mover TEXT NOT NULL, paused_until INTEGER NOT NULL);
CREATE TABLE blobs (
	id INTEGER PRIMARY KEY, store INTEGER NOT NULL, token TEXT NOT NULL UNIQUE, state INTEGER NOT NULL, key BLOB NOT NULL,
	size INTEGER NOT NULL, etag TEXT NOT NULL, uploaded INTEGER NOT NULL,
	parent INTEGER NOT NULL, part INTEGER NOT NULL, start INTEGER NOT NULL, expires INTEGER, metadata BLOB NOT NULL);
CREATE INDEX blobs_by_key ON blobs (store, key) WHERE state = 2;
CREATE INDEX blobs_by_parent ON blobs (parent, start, part) WHERE parent != 0;
CREATE INDEX blobs_by_expiry ON blobs (store, expires) WHERE expires IS NOT NULL;
CREATE TABLE blob_chunks (id INTEGER PRIMARY KEY, data BLOB NOT NULL);
CREATE TABLE blob_changes (id INTEGER PRIMARY KEY, store INTEGER NOT NULL, key BLOB NOT NULL, UNIQUE (store, key))`,
}

func (blobExtension) layout() *layout { return blobLayout }

func (blobExtension) validate(op *Op) error {
	b := op.Blob
	switch {
	case b == nil:
		return errors.New("a blob operation has no arguments")
	case op.Bucket == "":
		return errors.New("a blob operation names no store")
	case b.Step > EndMove:
		return fmt.Errorf("unknown step %d of a blob operation", b.Step)
	case len(op.Value) > BlobChunkBytes || !isChunkOffset(b.Offset):
		return fmt.Errorf("invalid chunk of %d bytes at offset %d", len(op.Value), b.Offset)
	}
	return nil
}

func isChunkOffset(offset int64) bool {
	return offset >= 0 && offset%BlobChunkBytes == 0 && offset/BlobChunkBytes < 1<<chunkBits
}

func (blobExtension) grows(op *Op) bool {
	return op.Kind == OpBlobChunk || op.Kind == OpBlobPut || op.Kind == OpBlobStart
}

func (blobExtension) isUserWrite(op *Op) bool {
	if op.Kind == OpBlobMove {
		return op.Blob.Step == SwitchOver
	}
	return op.Kind >= OpBlobPut && op.Kind <= OpBlobComplete
}

func (blobExtension) apply(tx *Tx, op *Op, now time.Time) (OpResult, Failure) {
	return OpResult{}, tx.applyBlobOp(op, now)
}

func (blobExtension) sweep(tx *Tx, now time.Time)       { tx.sweepBlobs("", now) }
func (blobExtension) nextSweep(tx *Tx) time.Time        { return tx.nextBlobSweep() }
func (blobExtension) salvage(from, to *DB) (int, error) { return salvageBlobs(from, to) }

func (blobExtension) size(tx *Tx) int64 {
	return tx.queryInt("SELECT sum(bytes + pending + garbage) FROM blob_stores")
}
