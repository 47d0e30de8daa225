package store

import (
	"slices"
	"time"

	"github.com/ncruces/go-sqlite3"
)

// A blob is a row of the table blobs, and its data is a run of rows of blob_chunks. An upload writes the chunks invisibly,
// and one operation then publishes the blob under its key. The blob of a multipart upload has no chunks of its own: its
// parts are blobs that name it as their parent. A chunk never changes, so any replica that has it may serve it.

// BlobChunkBytes is the size of every chunk but a blob's last one. It is part of the stored format.
const BlobChunkBytes = 256 << 10

// chunkBits is the part of a chunk's primary key that counts within its blob. It allows blobs and parts of 4 TiB.
const chunkBits = 24

// blobState is stored.
type blobState int

const (
	blobUploading blobState = 1
	blobPublished blobState = 2
	blobMultipart blobState = 3 // a multipart upload that is not complete yet
	blobPart      blobState = 4 // its parent accounts for its size
	blobGarbage   blobState = 5
)

// BlobStore describes a set of blobs.
type BlobStore struct {
	Name    string
	Created time.Time
	Removed time.Time // when the manifest stopped declaring the store; zero if it is declared
	Objects int64     // keys
	Bytes   int64     // size of their data
	Pending int64     // bytes of unfinished uploads
	Garbage int64     // bytes of replaced, deleted and abandoned blobs that are not swept yet

	Location string // where the objects are: "" for these tables, or else a service
	Epoch    int64  // counts the changes of Location
	Move     BlobMove

	id int64
}

// Blob describes an object, a multipart upload or one of its parts.
type Blob struct {
	Token    string `cbor:"1,keyasint,omitempty"` // unique; chosen by the node that uploads the blob
	Key      string `cbor:"2,keyasint,omitempty"`
	Size     int64  `cbor:"3,keyasint,omitempty"`
	ETag     string `cbor:"4,keyasint,omitempty"`
	Uploaded int64  `cbor:"5,keyasint,omitempty"` // in Unix milliseconds
	Metadata []byte `cbor:"6,keyasint,omitempty"` // has no meaning for this package
	Part     int    `cbor:"7,keyasint,omitempty"` // the number of a part

	id, store, parent int64
	start             int64 // a part's offset in the completed object
	state             blobState
}

const selectBlobStores = "SELECT id, name, created, removed, objects, bytes, pending, garbage, location, epoch, phase, other, mover, paused_until FROM blob_stores "

func scanBlobStore(row *sqlite3.Stmt) *BlobStore {
	s := &BlobStore{
		id:       row.ColumnInt64(0),
		Name:     row.ColumnText(1),
		Created:  time.UnixMilli(row.ColumnInt64(2)).UTC(),
		Objects:  row.ColumnInt64(4),
		Bytes:    row.ColumnInt64(5),
		Pending:  row.ColumnInt64(6),
		Garbage:  row.ColumnInt64(7),
		Location: row.ColumnText(8),
		Epoch:    row.ColumnInt64(9),
		Move:     BlobMove{MovePhase(row.ColumnInt(10)), row.ColumnText(11), row.ColumnText(12), row.ColumnInt64(13)},
	}
	if removed := row.ColumnInt64(3); removed != 0 {
		s.Removed = time.UnixMilli(removed).UTC()
	}
	return s
}

// BlobStore returns the named store, or nil.
func (tx *Tx) BlobStore(name string) *BlobStore {
	if !tx.uses(Blobs) {
		return nil
	}
	for row := range tx.query(selectBlobStores+"WHERE name = ?", name) {
		return scanBlobStore(row)
	}
	return nil
}

// BlobStores returns all stores, ordered by name.
func (tx *Tx) BlobStores() (list []*BlobStore) {
	if !tx.uses(Blobs) {
		return nil
	}
	for row := range tx.query(selectBlobStores + "WHERE name IS NOT NULL ORDER BY name") {
		list = append(list, scanBlobStore(row))
	}
	return list
}

// insertBlobStore adds s as an empty store.
func (tx *Tx) insertBlobStore(s *BlobStore) {
	tx.use(Blobs)
	s.id, s.Objects, s.Bytes, s.Pending, s.Garbage = tx.queryInt("SELECT max(id) FROM blob_stores")+1, 0, 0, 0, 0
	tx.exec("INSERT INTO blob_stores VALUES (?, ?, ?, 0, 0, 0, 0, 0, '', 0, 0, '', '', 0)", s.id, s.Name, s.Created.UnixMilli())
	tx.saveBlobStore(s)
}

func (tx *Tx) saveBlobStore(s *BlobStore) {
	removed := int64(0)
	if !s.Removed.IsZero() {
		removed = s.Removed.UnixMilli()
	}
	tx.exec("UPDATE blob_stores SET removed = ?, objects = ?, bytes = ?, pending = ?, garbage = ?, location = ?, epoch = ?, phase = ?, other = ?, mover = ?, paused_until = ? WHERE id = ?",
		removed, s.Objects, s.Bytes, s.Pending, s.Garbage, s.Location, s.Epoch, int(s.Move.Phase), s.Move.Other, s.Move.Mover, s.Move.PausedUntil, s.id)
}

const selectBlobs = "SELECT id, store, token, state, key, size, etag, uploaded, parent, part, start, metadata FROM blobs "

func scanBlob(row *sqlite3.Stmt) *Blob {
	return &Blob{
		id:       row.ColumnInt64(0),
		store:    row.ColumnInt64(1),
		Token:    row.ColumnText(2),
		state:    blobState(row.ColumnInt(3)),
		Key:      string(row.ColumnRawBlob(4)),
		Size:     row.ColumnInt64(5),
		ETag:     row.ColumnText(6),
		Uploaded: row.ColumnInt64(7),
		parent:   row.ColumnInt64(8),
		Part:     row.ColumnInt(9),
		start:    row.ColumnInt64(10),
		Metadata: row.ColumnBlob(11, nil),
	}
}

func (tx *Tx) findBlob(where string, args ...any) *Blob {
	for row := range tx.query(selectBlobs+where, args...) {
		return scanBlob(row)
	}
	return nil
}

func (tx *Tx) findBlobs(where string, args ...any) (list []*Blob) {
	for row := range tx.query(selectBlobs+where, args...) {
		list = append(list, scanBlob(row))
	}
	return list
}

// IdleUploads returns the operations that abort a store's uploads without a chunk since one time, and its multipart uploads
// without a part since another.
func (tx *Tx) IdleUploads(s *BlobStore, chunkSince, partSince time.Time) (aborts []Op) {
	const expiring = "INDEXED BY blobs_by_expiry WHERE store = ? AND expires <= ? AND state = ?"
	for _, b := range tx.findBlobs(expiring, s.id, chunkSince.Add(uploadLifetime).UnixMilli(), int(blobUploading)) {
		aborts = append(aborts, Op{Kind: OpBlobAbort, Bucket: s.Name, Key: b.Key, Blob: &BlobOp{Upload: b.Token}})
	}
	for _, b := range tx.findBlobs(expiring, s.id, partSince.Add(multipartLifetime).UnixMilli(), int(blobMultipart)) {
		aborts = append(aborts, Op{Kind: OpBlobAbort, Bucket: s.Name, Key: b.Key, Blob: &BlobOp{Multipart: b.Token}})
	}
	return aborts
}

// Blob returns the object with a key, or nil.
func (tx *Tx) Blob(s *BlobStore, key string) *Blob {
	return tx.findBlob("INDEXED BY blobs_by_key WHERE state = 2 AND store = ? AND key = ?", s.id, []byte(key))
}

// Blobs returns up to limit objects in key order, with keys from first up to but excluding end.
func (tx *Tx) Blobs(s *BlobStore, first, end string, limit int) []*Blob {
	return tx.findBlobs("INDEXED BY blobs_by_key WHERE state = 2 AND store = ? AND key >= ? AND key < ? ORDER BY key LIMIT ?", s.id, []byte(first), []byte(end), limit)
}

// MultipartUpload returns an unfinished multipart upload of a key, or nil.
func (tx *Tx) MultipartUpload(s *BlobStore, key, token string) *Blob {
	return tx.findBlob("WHERE token = ? AND +store = ? AND key = ? AND state = ?", token, s.id, []byte(key), int(blobMultipart))
}

// ListMultipartUploads returns up to limit unfinished multipart uploads with a prefix, in the order of their keys and tokens.
// They follow afterKey, or that key's upload afterToken. Uploaded is the time of the latest part.
func (tx *Tx) ListMultipartUploads(s *BlobStore, prefix, afterKey, afterToken string, limit int) (list []*Blob) {
	const query = `SELECT key, token, expires FROM blobs INDEXED BY blobs_by_expiry WHERE store = ?1 AND expires IS NOT NULL AND state = ?2
		AND key >= ?3 AND key < ?4 AND (key > ?5 OR key = ?5 AND ?6 != '' AND token > ?6) ORDER BY key, token LIMIT ?7`
	for row := range tx.query(query, s.id, int(blobMultipart), []byte(prefix), []byte(prefix+"\xff"), []byte(afterKey), afterToken, limit) {
		list = append(list, &Blob{
			Key:      string(row.ColumnRawBlob(0)),
			Token:    row.ColumnText(1),
			Uploaded: row.ColumnInt64(2) - multipartLifetime.Milliseconds(),
		})
	}
	return list
}

// Parts returns the parts of a multipart upload, ordered by number.
func (tx *Tx) Parts(upload *Blob) []*Blob {
	return tx.findBlobs("INDEXED BY blobs_by_parent WHERE parent != 0 AND parent = ? ORDER BY start, part", upload.id)
}

// ReadBlob returns a range of the object with a token, even if it was replaced a short time ago. It returns nil unless this
// copy of the database has the whole range.
func (tx *Tx) ReadBlob(token string, offset, length int64) []byte {
	if !tx.uses(Blobs) {
		return nil
	}

	b := tx.findBlob("WHERE token = ?", token)
	if b == nil || !b.isReadable() || !b.hasRange(offset, length) {
		return nil
	}

	data := make([]byte, 0, length)
	for end := offset + length; offset < end; {
		// The chunks of a multipart upload belong to its parts.
		source, at, n := b, offset, 0
		if part := tx.findBlob("INDEXED BY blobs_by_parent WHERE parent != 0 AND parent = ? AND start <= ? ORDER BY start DESC, part DESC LIMIT 1", b.id, offset); part != nil {
			source, at = part, offset-part.start
		}

		for row := range tx.query("SELECT data FROM blob_chunks WHERE id = ?", source.chunkID(at/BlobChunkBytes)) {
			chunk := row.ColumnRawBlob(0)
			chunk = chunk[min(int(at%BlobChunkBytes), len(chunk)):]
			n = min(len(chunk), int(end-offset))
			data = append(data, chunk[:n]...)
		}
		if n == 0 {
			return nil
		}
		offset += int64(n)
	}
	return data
}

// isReadable reports whether a blob is complete, and either published or waiting to be swept.
func (b *Blob) isReadable() bool {
	return (b.state == blobPublished || b.state == blobGarbage) && b.ETag != ""
}

func (b *Blob) hasRange(offset, length int64) bool {
	return offset >= 0 && length > 0 && length <= b.Size-offset
}

func (b *Blob) chunkID(index int64) int64 { return b.id<<chunkBits | index }

// BlobConditions restrict a read or a write by the key's current object. They follow the rules of R2.
type BlobConditions struct {
	Match    []string `cbor:"1,keyasint,omitempty"` // entity tags without quotes, or "*"
	NotMatch []string `cbor:"2,keyasint,omitempty"`
	Before   *int64   `cbor:"3,keyasint,omitempty"` // it was uploaded before this time, in Unix milliseconds
	After    *int64   `cbor:"4,keyasint,omitempty"`
}

// Hold reports whether the conditions are met. current is nil if the key has no object.
func (c *BlobConditions) Hold(current *Blob) bool {
	if current == nil {
		return len(c.Match) == 0 && c.After == nil
	}

	matches := func(tags []string) bool { return slices.Contains(tags, "*") || slices.Contains(tags, current.ETag) }
	oldEnough := c.Before == nil || current.Uploaded < *c.Before
	newEnough := c.After == nil || current.Uploaded > *c.After

	// As in HTTP, a condition on the entity tag takes precedence over the corresponding one on the time.
	unchanged := matches(c.Match) || (len(c.Match) == 0 && oldEnough)
	changed := !matches(c.NotMatch) && (len(c.NotMatch) > 0 || newEnough)
	return unchanged && changed
}
