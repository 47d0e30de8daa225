package blob

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/internal/sys/panics"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// chunksInFlight is the number of chunks that one upload, and one function at its primary, has in the log at a time,
// unless its window has grown.
const chunksInFlight = 4

// maxUnstreamedBytes is the size up to which concurrent calls are faster than a chunkStream, which must first open a lane.
const maxUnstreamedBytes = 2 * chunksInFlight * store.BlobChunkBytes

// maxWholeBytes is the size up to which an upload is one command. In chunks, it would wait for up to three commits.
const maxWholeBytes = chunksInFlight * store.BlobChunkBytes

var errMovedDuringUpload = unavailable("nothing was written, because the store was moved during the upload: upload it again")

func (e embedded) Put(ctx context.Context, key string, body io.Reader, size int64, o PutOptions) (*Object, error) {
	object := &Object{Key: key, Version: newToken(), Metadata: o.Metadata}
	err := e.upload(ctx, key, body, size, store.BlobOp{Upload: object.Version, Conditions: o.OnlyIf}, func(last *store.BlobOp) {
		object.Checksums = map[string]string{"md5": last.ETag}
		maps.Copy(object.Checksums, o.Checksums)
		last.Uploaded = time.Now().UnixMilli()
		if o.original != nil {
			last.ETag, last.Uploaded = o.original.ETag, o.original.Uploaded
		}
		last.Metadata = object.encode()
		object.Size, object.ETag, object.Uploaded = last.Size, last.ETag, last.Uploaded
	})
	if err != nil {
		return nil, err
	}
	return object, nil
}

func (e embedded) PutPart(ctx context.Context, key, id string, number int, body io.Reader, size int64) (part Part, err error) {
	err = e.upload(ctx, key, body, size, store.BlobOp{Upload: newToken(), Multipart: id, Part: number}, func(last *store.BlobOp) {
		part = Part{number, last.ETag}
	})
	return part, err
}

// upload stores a body. finish completes the arguments of the operation that publishes it.
func (e embedded) upload(ctx context.Context, key string, body io.Reader, size int64, args store.BlobOp, finish func(*store.BlobOp)) error {
	// The smallest window. Service.budget pays for a larger one.
	held := int64(maxWholeBytes)
	if size >= 0 {
		held = min(held, size)
	}
	if err := buffers.From(ctx).Grow(ctx, int(held)); err != nil {
		return group.BufferError(err)
	}

	const extraBytes = maxWholeBytes - store.BlobChunkBytes
	mayGain := size < 0 || (size >= store.BlobChunkBytes && size <= maxWholeBytes)
	if !mayGain || !e.budget.TryAcquire(extraBytes) {
		return e.uploadChunks(ctx, key, body, size, args, finish)
	}
	defer e.budget.Release(extraBytes)
	data, end, err := readUpTo(body, maxWholeBytes+1, size, nil)
	if err != nil {
		return err
	}
	if end {
		sum := md5.Sum(data)
		args.Size, args.ETag = int64(len(data)), hex.EncodeToString(sum[:])
		finish(&args)
		err = e.write(ctx, store.Op{Kind: store.OpBlobPut, Key: key, Value: data, Blob: &args})
	} else {
		err = e.uploadChunks(ctx, key, io.MultiReader(bytes.NewReader(data), body), size, args, finish)
	}
	if moved, ok := errors.AsType[*movedError](err); ok {
		moved.consumed = data
	}
	return err
}

// splitIntoChunks returns the operations of the command for a write, which may have a whole blob.
func splitIntoChunks(op store.Op) (ops []store.Op) {
	if op.Kind != store.OpBlobPut || op.Blob == nil || len(op.Value) > maxWholeBytes { // the store refuses the invalid ones
		return []store.Op{op}
	}
	for len(op.Value) > store.BlobChunkBytes {
		first := op
		first.Kind, first.Value, first.Blob = store.OpBlobChunk, op.Value[:store.BlobChunkBytes], new(*op.Blob)
		first.Blob.Metadata = nil
		ops = append(ops, first)
		op.Value, op.Blob = op.Value[store.BlobChunkBytes:], new(*op.Blob)
		op.Blob.Offset += store.BlobChunkBytes
	}
	return append(ops, op)
}

// uploadChunks sends each chunk as a command. The last one publishes the body.
//
// The first chunk is sent alone. It fails if the size or the conditions rule the upload out, before the rest is read.
func (e embedded) uploadChunks(ctx context.Context, key string, body io.Reader, size int64, args store.BlobOp, finish func(*store.BlobOp)) (err error) {
	chunks, chunksCtx := errgroup.WithContext(ctx)
	flight := e.newWindowedTransfer()
	var stream *chunkStream // chunks.Wait closes it
	sum := md5.New()
	defer func() {
		if err != nil && args.Offset > 0 {
			_ = chunks.Wait() // err is the cause
			e.abandon(ctx, key, args.Upload)
		}
	}()

	for args.Size = max(size, 0); chunksCtx.Err() == nil; args.Offset += store.BlobChunkBytes {
		// expected only sizes the buffer. end means a short read, so a body of whole chunks ends with an empty one.
		expected := size - args.Offset
		if size < 0 && args.Offset > 0 {
			expected = store.BlobChunkBytes
		}
		data, end, err := readUpTo(body, store.BlobChunkBytes, expected, nil)
		if err != nil {
			return err
		}
		sum.Write(data)

		// The chunks in the middle are sent concurrently. The last one waits for them, because it publishes the body.
		op := store.Op{Kind: store.OpBlobChunk, Key: key, Value: data, Blob: new(args)}
		if end {
			if chunks.Wait() != nil {
				break
			}
			op.Kind, op.Blob.Size, op.Blob.ETag = store.OpBlobPut, args.Offset+int64(len(data)), hex.EncodeToString(sum.Sum(nil))
			finish(op.Blob)
		} else if args.Offset > 0 {
			// The first chunk checks the conditions to fail early, and the last one checks them when they count.
			op.Blob.Conditions = Conditions{}
			if stream == nil && (size > maxUnstreamedBytes || args.Offset >= maxUnstreamedBytes) {
				stream = e.openChunkStream(chunksCtx)
			}
			chunks.Go(e.startChunk(chunksCtx, e.newWrite(op), flight, stream))
			continue
		}

		// Only the first and the last chunk get here. If the store has moved, the caller can start over only after the first.
		began := time.Now()
		err = e.write(ctx, op)
		flight.observe(time.Since(began), false) // the fastest time is the baseline for sizing the window
		if moved, ok := errors.AsType[*movedError](err); ok && args.Offset == 0 {
			moved.consumed = data // the body cannot be read again
		} else if ok {
			return errMovedDuringUpload
		}
		if err != nil || end {
			return err
		}
	}

	// A concurrent chunk has failed, or the context has ended.
	err = cmp.Or(chunks.Wait(), context.Cause(ctx))
	if _, moved := errors.AsType[*movedError](err); moved {
		return errMovedDuringUpload
	}
	return err
}

// startChunk waits for a chunk's turn, and returns the function that completes it. stream may be nil.
func (e embedded) startChunk(ctx context.Context, req *request, flight *transfer, stream *chunkStream) func() error {
	busy := flight.start()
	streamed := func() bool { return false }
	if stream != nil && stream.isOpen() {
		flight.widen()
		if done, err := e.admit(ctx, e.function, req.Op); err == nil { // submit reports an error
			req.id = e.newRequestID()
			await := stream.send(req)
			streamed = func() bool {
				defer done()
				return await()
			}
		}
	}
	return func() (err error) {
		defer panics.Recover(&err)
		defer flight.finish()
		if streamed() {
			return nil
		}
		began := time.Now()
		err = e.submit(ctx, req)
		flight.observe(time.Since(began), busy)
		return err
	}
}

// abandon frees the space of a failed upload at once. If that fails too, the upload expires.
func (e embedded) abandon(ctx context.Context, key, token string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	_ = e.write(ctx, store.Op{Kind: store.OpBlobAbort, Key: key, Blob: &store.BlobOp{Upload: token}})
}
