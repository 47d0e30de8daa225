package store

import "time"

// The operations on blob stores. Op.Bucket names the store, Op.Key the object, and Op.Value holds one chunk.
const (
	OpBlobChunk     OpKind = 20 // add Value to Upload at Offset
	OpBlobPut       OpKind = 21 // like OpBlobChunk, then publish Upload under Key, or make it a part of Multipart
	OpBlobDelete    OpKind = 22 // delete Keys
	OpBlobStart     OpKind = 23 // create the multipart upload Multipart
	OpBlobComplete  OpKind = 24 // publish Multipart with Parts
	OpBlobAbort     OpKind = 25 // discard Upload or Multipart, unless it is published
	OpBlobLifecycle OpKind = 26 // perform a Step that creates, retires or drops the store
	OpBlobSweep     OpKind = 27 // like OpSweep, but do not wait for the downloads from this store
	OpBlobMove      OpKind = 28 // perform a Step of a change of location
)

// The failures of operations on blob stores.
const (
	BlobStoreFull     Failure = 20
	BlobUploadMissing Failure = 21 // Upload has expired, or lacks chunks
	NoSuchMultipart   Failure = 22
	BlobPartMissing   Failure = 23
	BlobStoreMoved    Failure = 24 // the objects are not where the operation expects them
	BlobWritesPaused  Failure = 25 // a move is about to end
	BlobMoveConflict  Failure = 26 // the move is in another phase, or another mover has taken over
	BlobChangesLeft   Failure = 27
	NoSuchBlobStore   Failure = 28
)

// BlobOp holds the arguments of an operation on a blob store.
type BlobOp struct {
	Upload    string   `cbor:"1,keyasint,omitempty"` // a Blob.Token
	Multipart string   `cbor:"2,keyasint,omitempty"` // a Blob.Token
	Part      int      `cbor:"3,keyasint,omitempty"`
	Parts     []string `cbor:"4,keyasint,omitempty"` // tokens, in the order of their numbers
	Keys      []string `cbor:"5,keyasint,omitempty"`
	Offset    int64    `cbor:"6,keyasint,omitempty"`
	Size      int64    `cbor:"7,keyasint,omitempty"` // of the whole upload; for OpBlobChunk, 0 if it is unknown
	Limit     int64    `cbor:"8,keyasint,omitempty"` // of the store, in bytes; 0 = none

	ETag       string         `cbor:"9,keyasint,omitempty"`
	Uploaded   int64          `cbor:"10,keyasint,omitempty"`
	Metadata   []byte         `cbor:"11,keyasint,omitempty"`
	Conditions BlobConditions `cbor:"12,keyasint,omitempty"`

	Step     BlobStep `cbor:"13,keyasint,omitempty"`
	Location string   `cbor:"14,keyasint,omitempty"` // of a store that does not exist yet, or the destination of a move
	Mover    string   `cbor:"15,keyasint,omitempty"` // set in the steps of a move and in the writes of its copies
	Epoch    int64    `cbor:"16,keyasint,omitempty"`
	Changes  []int64  `cbor:"17,keyasint,omitempty"`
}

// BlobStep says what an OpBlobLifecycle or an OpBlobMove does.
type BlobStep uint8

// The steps. Their values are stored.
const (
	DeclareBlobStore BlobStep = 1
	RetireBlobStore  BlobStep = 2
	DropBlobStore    BlobStep = 3

	BeginMove    BlobStep = 4  // start to copy to Location, or take over from another mover
	NoteChanges  BlobStep = 5  // Keys were written in the service that was the location in Epoch
	ClearChanges BlobStep = 6  // the keys of Changes are copied
	PauseWrites  BlobStep = 7  // hold writes back for a few seconds
	SwitchOver   BlobStep = 8  // make the destination the location, unless changes are left
	CancelMove   BlobStep = 9  // give up the destination
	EndMove      BlobStep = 10 // the location that is not in use is empty
)

const (
	uploadLifetime    = time.Hour          // after the last chunk
	multipartLifetime = 7 * 24 * time.Hour // after the last part, like R2's default
	// downloadGrace is how long a replaced or deleted object remains readable for downloads that have begun.
	downloadGrace = time.Hour
)

// IsBlobOp reports whether the kind is an operation on a blob store.
func (k OpKind) IsBlobOp() bool { return k >= OpBlobChunk && k <= OpBlobMove }

// applyBlobOp fails before it writes anything but a new store.
func (tx *Tx) applyBlobOp(op *Op, now time.Time) Failure {
	if op.Kind == OpBlobSweep {
		tx.sweepBlobs(op.Bucket, now)
		return Succeeded
	}

	s := tx.BlobStore(op.Bucket)
	if s == nil {
		retiresOrDrops := op.Kind == OpBlobLifecycle && op.Blob.Step != DeclareBlobStore
		if op.Kind == OpBlobMove || op.Kind == OpBlobAbort || retiresOrDrops {
			return NoSuchBlobStore
		}
		s = &BlobStore{Name: op.Bucket, Created: now, Location: op.Blob.Location}
		tx.insertBlobStore(s)
	}

	failure := Succeeded
	switch op.Kind {
	case OpBlobLifecycle:
		tx.applyBlobLifecycle(s, op.Blob.Step, now)
	case OpBlobMove:
		failure = tx.applyBlobMove(s, op.Blob, now)
	default:
		if failure = s.admits(op, now); failure == Succeeded {
			failure = tx.applyBlobWrite(s, op, now)
		}
	}

	if failure == Succeeded {
		tx.saveBlobStore(s)
	}
	return failure
}

func (tx *Tx) applyBlobLifecycle(s *BlobStore, step BlobStep, now time.Time) {
	switch step {
	case DeclareBlobStore:
		s.Removed = time.Time{}
	case RetireBlobStore:
		s.Removed = now
	case DropBlobStore:
		tx.dropSigningKey(s.Name)
		tx.dropBlobStore(s, now)
	}
}

// admits checks a write against the store's location and a move in progress.
func (s *BlobStore) admits(op *Op, now time.Time) Failure {
	movingHere := s.Move.Phase == Copying && s.Move.Other == ""
	switch mover := op.Blob.Mover; {
	case op.Kind == OpBlobAbort:
	case mover != "" && (!movingHere || s.Move.Mover != mover):
		return BlobMoveConflict
	case mover != "":
	case s.Location != "":
		return BlobStoreMoved
	case op.Kind != OpBlobChunk && s.Move.Paused(now):
		return BlobWritesPaused
	}
	return Succeeded
}

func (tx *Tx) applyBlobWrite(s *BlobStore, op *Op, now time.Time) Failure {
	args := op.Blob
	switch op.Kind {
	case OpBlobChunk, OpBlobPut:
		return tx.writeChunk(s, op, now)
	case OpBlobDelete:
		for _, key := range args.Keys {
			tx.unpublish(s, key, now)
		}
	case OpBlobStart:
		if tx.findBlob("WHERE token = ?", args.Multipart) != nil {
			return NoSuchMultipart
		}
		tx.insertBlob(&Blob{
			Token:    args.Multipart,
			Key:      op.Key,
			Metadata: args.Metadata,
			store:    s.id,
			state:    blobMultipart,
		}, now.Add(multipartLifetime))
	case OpBlobComplete:
		return tx.completeMultipart(s, op, now)
	case OpBlobAbort:
		b := tx.MultipartUpload(s, op.Key, args.Multipart)
		if args.Upload != "" {
			b = tx.findBlob("WHERE token = ? AND +store = ? AND state = ?", args.Upload, s.id, int(blobUploading))
		}
		if b != nil {
			tx.discardBlob(s, b, now)
		}
	}
	return Succeeded
}

// writeChunk applies OpBlobChunk and OpBlobPut. The chunks of an upload may arrive in any order.
func (tx *Tx) writeChunk(s *BlobStore, op *Op, now time.Time) Failure {
	args, added := op.Blob, int64(len(op.Value))

	// The upload replaces the key's object, or else the part with the same number.
	var multipart, replaced *Blob
	if args.Multipart == "" {
		if replaced = tx.Blob(s, op.Key); !args.Conditions.Hold(replaced) {
			return ConditionFailed
		}
	} else {
		multipart = tx.MultipartUpload(s, op.Key, args.Multipart)
		if multipart == nil {
			return NoSuchMultipart
		}

		// "parent != 0" lets SQLite use the partial index on (parent, start, part). start is 0 until the upload is completed.
		replaced = tx.findBlob("INDEXED BY blobs_by_parent WHERE parent != 0 AND parent = ? AND start = 0 AND part = ?", multipart.id, args.Part)
	}

	// Only the first chunk creates an upload.
	b := tx.findBlob("WHERE token = ?", args.Upload)
	if b == nil && args.Offset == 0 {
		b = &Blob{Token: args.Upload, Key: op.Key, store: s.id, state: blobUploading}
	}
	if b == nil || b.state != blobUploading || b.store != s.id {
		return BlobUploadMissing
	}

	// A repeated chunk must not count twice, because the size shows whether all chunks have arrived.
	if b.id != 0 && tx.queryInt("SELECT 1 FROM blob_chunks WHERE id = ?", b.chunkID(args.Offset/BlobChunkBytes)) == 1 {
		added = 0
	}

	// OpBlobPut completes the upload, so all other chunks must have arrived.
	if op.Kind == OpBlobPut && b.Size+added != args.Size {
		return BlobUploadMissing
	}
	if !s.hasRoom(args.Limit, b, max(args.Size, b.Size+added), replaced) {
		return BlobStoreFull
	}

	if b.id == 0 {
		tx.insertBlob(b, now)
	}
	if added > 0 {
		tx.exec("INSERT INTO blob_chunks VALUES (?, ?)", b.chunkID(args.Offset/BlobChunkBytes), op.Value)
	}
	b.Size, s.Pending = b.Size+added, s.Pending+added // unfinished uploads count towards the store's limit

	b.ETag = args.ETag
	switch {
	case op.Kind == OpBlobChunk:
		tx.saveBlob(b, now.Add(uploadLifetime)) // each chunk postpones the expiry of the upload
	case multipart == nil:
		b.Metadata = args.Metadata
		tx.publish(s, b, args.Uploaded, now) // also discards the replaced object
	default: // the last chunk of a part
		if replaced != nil {
			multipart.Size -= replaced.Size
			tx.discardBlob(s, replaced, now)
		}
		b.state, b.parent, b.Part = blobPart, multipart.id, args.Part
		multipart.Size += b.Size
		tx.saveBlob(b, time.Time{}) // a part has no expiry of its own
		tx.saveBlob(multipart, now.Add(multipartLifetime))
	}
	return Succeeded
}

// hasRoom reports whether an upload may grow to a size. Replacing a blob by one that is no larger is always allowed.
func (s *BlobStore) hasRoom(limit int64, upload *Blob, size int64, replaced *Blob) bool {
	if replaced != nil {
		size -= replaced.Size
	}
	return limit == 0 || size <= 0 || size <= limit-(s.Bytes+s.Pending-upload.Size)
}

func (tx *Tx) completeMultipart(s *BlobStore, op *Op, now time.Time) Failure {
	b := tx.MultipartUpload(s, op.Key, op.Blob.Multipart)
	if b == nil {
		return NoSuchMultipart
	}
	var chosen, unused []*Blob
	for _, part := range tx.Parts(b) {
		if len(chosen) < len(op.Blob.Parts) && part.Token == op.Blob.Parts[len(chosen)] {
			chosen = append(chosen, part)
		} else {
			unused = append(unused, part)
		}
	}
	if len(chosen) != len(op.Blob.Parts) {
		return BlobPartMissing
	}
	for _, part := range unused {
		tx.discardBlob(s, part, now)
	}
	b.Size, b.ETag = 0, op.Blob.ETag
	for _, part := range chosen {
		part.start, b.Size = b.Size, b.Size+part.Size
		tx.saveBlob(part, time.Time{})
	}
	tx.publish(s, b, op.Blob.Uploaded, now)
	return Succeeded
}

func (tx *Tx) publish(s *BlobStore, b *Blob, uploaded int64, now time.Time) {
	tx.unpublish(s, b.Key, now)
	b.state, b.Uploaded = blobPublished, uploaded
	s.Objects, s.Bytes, s.Pending = s.Objects+1, s.Bytes+b.Size, s.Pending-b.Size
	tx.saveBlob(b, time.Time{})
}

func (tx *Tx) unpublish(s *BlobStore, key string, now time.Time) {
	if s.Location == "" { // otherwise this is the mover's own write
		tx.noteChange(s, key)
	}
	switch b := tx.Blob(s, key); {
	case b == nil:
	case b.Size <= BlobChunkBytes && len(tx.Parts(b)) == 0: // a download gets so much with its first read
		s.Objects, s.Bytes = s.Objects-1, s.Bytes-b.Size
		tx.exec("DELETE FROM blob_chunks WHERE id = ?", b.chunkID(0))
		tx.exec("DELETE FROM blobs WHERE id = ?", b.id)
	default:
		tx.discardBlob(s, b, now.Add(downloadGrace))
	}
}

// discardBlob leaves a blob to the sweeps, from a time on.
func (tx *Tx) discardBlob(s *BlobStore, b *Blob, from time.Time) {
	if b.state == blobPublished {
		s.Objects, s.Bytes = s.Objects-1, s.Bytes-b.Size
	} else {
		s.Pending -= b.Size
	}
	b.state, b.parent, s.Garbage = blobGarbage, 0, s.Garbage+b.Size
	tx.saveBlob(b, from)
}

func (tx *Tx) insertBlob(b *Blob, expires time.Time) {
	b.id = tx.queryInt("SELECT max(id) FROM blobs") + 1
	tx.exec("INSERT INTO blobs VALUES (?, ?, ?, 0, ?, 0, '', 0, 0, 0, 0, NULL, x'')", b.id, b.store, b.Token, []byte(b.Key))
	tx.saveBlob(b, expires)
}

// saveBlob updates a blob's row. If expires is zero, the blob is kept.
func (tx *Tx) saveBlob(b *Blob, expires time.Time) {
	var at any
	if !expires.IsZero() {
		at = expires.UnixMilli()
	}
	tx.exec("UPDATE blobs SET state = ?, size = ?, etag = ?, uploaded = ?, parent = ?, part = ?, start = ?, expires = ?, metadata = ? WHERE id = ?",
		int(b.state), b.Size, b.ETag, b.Uploaded, b.parent, b.Part, b.start, at, b.Metadata, b.id)
}
