package blob

import (
	"context"
	"encoding/hex"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/internal/sys/panics"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// servePrimary implements group.Kind.Serve.
func (s *Service) servePrimary(ctx context.Context, g *replica.Group, c *group.Call) (*http.Response, error) {
	req, out := c.Request.Context().Value(requestKey{}).(*request), &reply{}
	if req.Op != nil {
		result, err := s.propose(ctx, g, c, req)
		if err != nil {
			return nil, err
		}
		c.Committed(g) // the commit also serves the caller as a proof of leadership
		return respondCBOR(c.Request, reply{Failure: result.Failure})
	}

	if req.Read != readData { // chunks never change, and the read that found the object has passed a barrier
		// Prove is that barrier: it confirms that this replica still leads, so that the read is not stale.
		if err := c.Prove(ctx, g); err != nil {
			return nil, err
		}
	}

	if req.Stream && req.Range != nil { // a stream holds a part until its reader takes it
		if err := buffers.From(ctx).Grow(ctx, int(min(req.Range.Length, maxReadBytes))); err != nil {
			return nil, group.BufferError(err)
		}
	}

	if err := g.View(func(tx *store.Tx) error { return out.fill(tx, c.Name, req) }); err != nil {
		return nil, err
	}
	if req.Read == readData && out.Data == nil { // a new primary may not have applied the object yet
		if err := c.Prove(ctx, g); err != nil {
			return nil, err
		}
		if err := g.View(func(tx *store.Tx) error { return out.fill(tx, c.Name, req) }); err != nil {
			return nil, err
		}
	} else if req.Read != readData {
		// What was read must not vanish if the standby is promoted.
		// A sole voter applies a write before its standby has it. The key "" waits for the writes to the whole store.
		if err := g.AwaitLearner(ctx, c.Name, ""); err != nil {
			return nil, err
		}
	}

	exceedsOneRead := req.Read == readData && req.Range != nil && req.Range.Length > maxReadBytes
	if req.Stream && exceedsOneRead {
		return s.streamData(g, c, req, out), nil
	}
	return respondCBOR(c.Request, out)
}

// streamData answers with the first part of a range and those after it. The response ends early if this node can no longer
// read them, and the client then asks again.
func (s *Service) streamData(g *replica.Group, c *group.Call, req *request, first *reply) *http.Response {
	body, out := io.Pipe()
	go func() { // ends when the body is closed
		defer out.Close()
		defer panics.Recover(new(error))
		encoder, next, end := cbor.NewEncoder(out), req.Range.Offset, req.Range.Offset+req.Range.Length
		for part := first; encoder.Encode(part) == nil && len(part.Data) > 0; {
			next += int64(len(part.Data))
			if next >= end || group.Allows(s.cfg.View(), c.Function, s.cfg.Self) != nil {
				return
			}
			err := g.View(func(tx *store.Tx) error {
				part = &reply{Data: tx.ReadBlob(req.Token, next, min(end-next, maxReadBytes))}
				return nil
			})
			if err != nil {
				return
			}
		}
	}()
	return respondStream(c.Request, body)
}

func respondStream(r *http.Request, body io.ReadCloser) *http.Response {
	resp := group.Respond(r, http.StatusOK, http.Header{}, nil)
	resp.Header.Del("Content-Length")
	resp.ContentLength, resp.Body = -1, body
	return resp
}

func (s *Service) propose(ctx context.Context, g *replica.Group, c *group.Call, req *request) (_ store.Result, err error) {
	op := *req.Op
	op.Bucket = c.Name
	command := &store.Command{Ops: splitIntoChunks(op)}

	id, err := hex.DecodeString(c.Request.Header.Get(group.HeaderRequestID))
	isAllowedKind := op.Kind.IsBlobOp() || op.Kind.IsSigningKeyOp()
	if err != nil || copy(command.ID[:], id) != len(command.ID) || !isAllowedKind {
		return store.Result{}, group.Errorf(http.StatusBadRequest, "invalid blob request")
	}

	if startsUpload(&op) && g.Status().IsLeader {
		if err := s.cfg.Groups.AdmitUpload(g, op.Blob.Size); err != nil {
			return store.Result{}, err
		}
	}

	if req.isBulky() {
		var release func(error)
		if release, err = s.proposing.acquire(ctx, c.Function, req.chunks()); err != nil {
			return store.Result{}, err
		}
		defer func() { release(err) }()
	}
	return s.cfg.Groups.Write(ctx, g, command, command.Grows())
}

// startsUpload reports whether an operation is the first chunk of an upload that the store's limit does not rule out.
func startsUpload(op *store.Op) bool {
	if op.Kind != store.OpBlobChunk || op.Blob == nil || op.Blob.Offset != 0 {
		return false
	}
	return op.Blob.Limit == 0 || op.Blob.Size <= op.Blob.Limit
}

// maxReadBytes limits the data of one readData.
const maxReadBytes = 2 * store.BlobChunkBytes

// fill answers a read.
func (out *reply) fill(tx *store.Tx, name string, req *request) error {
	if req.Read == readData && req.Range != nil {
		out.Data = tx.ReadBlob(req.Token, req.Range.Offset, min(req.Range.Length, maxReadBytes))
		return nil
	}
	if req.Read == readSigningKey {
		out.Data = tx.SigningKey(name)
		return nil
	}
	s := tx.BlobStore(name)
	if s == nil {
		return nil
	}
	out.Place = placeOf(s)
	switch req.Read {
	case readPlace:
	case readHead, readObject:
		b := tx.Blob(s, req.Key)
		if b == nil {
			break
		}
		out.Blobs = []*store.Blob{b}
		if wanted, ok := rangeOrAll(req.Range).within(b.Size); req.Read == readObject && ok && req.Conditions.Hold(b) {
			out.Data = tx.ReadBlob(b.Token, wanted.Offset, min(wanted.Length, store.BlobChunkBytes))
		}
	case readList:
		out.list(tx, s, req)
	case readParts:
		if upload := tx.MultipartUpload(s, req.Key, req.Token); upload != nil {
			out.Blobs = append([]*store.Blob{upload}, tx.Parts(upload)...)
		}
	case readUploads:
		out.Blobs = tx.ListMultipartUploads(s, req.Key, req.First, req.Token, min(req.Limit, maxKeys+1))
	case readChanges:
		out.Changes, out.Uploads = tx.BlobChanges(s, min(req.Limit, maxKeys)), tx.MultipartUploads(s)
	default:
		return group.Errorf(http.StatusBadRequest, "unknown blob request %d: upgrade the primary", req.Read)
	}
	return nil
}

func placeOf(s *store.BlobStore) *place {
	return &place{
		Location: s.Location,
		Epoch:    s.Epoch,
		Phase:    s.Move.Phase,
		Other:    s.Move.Other,
		Mover:    s.Move.Mover,
		Paused:   s.Move.Paused(time.Now()),
	}
}

func rangeOrAll(r *Range) Range {
	if r == nil {
		return Range{}
	}
	return *r
}

// list skips the keys below each prefix that it returns. Keys are UTF-8, which never contains the byte 0xFF.
func (out *reply) list(tx *store.Tx, s *store.BlobStore, req *request) {
	prefix, limit := req.Key, max(1, min(req.Limit, maxKeys))
	for first, batch := max(prefix, req.First), 1; ; {
		if req.Delimiter == "" {
			batch = limit + 1
		}
		blobs := tx.Blobs(s, first, prefix+"\xff", batch)
		if len(blobs) == 0 {
			return
		}
		batch = min(2*batch, 64) // while there are no prefixes to skip
		for _, b := range blobs {
			if len(out.Blobs)+len(out.Prefixes) == limit {
				out.Next = first
				return
			}
			if before, _, ok := strings.Cut(b.Key[len(prefix):], req.Delimiter); ok && req.Delimiter != "" {
				out.Prefixes = append(out.Prefixes, prefix+before+req.Delimiter)
				first, batch = prefix+before+req.Delimiter+"\xff", 1
				break
			}
			out.Blobs, first = append(out.Blobs, b), b.Key+"\x00"
		}
	}
}
