package blob

import (
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/store"
)

// embedded is a Store in the function's replica group. Its arguments are valid.
type embedded struct {
	*located
	mover string // set if the store is the destination of a move
}

// movedError means that nothing was done, because the store's objects are in a service.
type movedError struct {
	consumed []byte // what an upload has read from its body
}

func (*movedError) Error() string { return "the store has moved" }

const (
	pausePollInterval = 50 * time.Millisecond
	maxPauseWait      = 15 * time.Second
)

var errPaused = unavailable("nothing was written, because the store is being moved: try again")

// write applies an operation.
func (e embedded) write(ctx context.Context, op store.Op) error { return e.submit(ctx, e.newWrite(op)) }

func (e embedded) newWrite(op store.Op) *request {
	op.Blob.Limit, op.Blob.Location, op.Blob.Mover = SizeLimit(e.declaration), e.declaration.Store, e.mover
	return &request{Op: &op}
}

// submit sends a write to the primary. It waits while a move holds writes back.
func (e embedded) submit(ctx context.Context, req *request) error {
	for began := time.Now(); ; req = (&request{Op: req.Op}) { // the same ID would get the same refusal
		out, err := e.call(ctx, e.storeID, req)
		switch {
		case err != nil:
			return err
		case out.Failure != store.BlobWritesPaused || time.Since(began) > maxPauseWait:
			return e.errorOf(out.Failure)
		case !backoff.Sleep(ctx, pausePollInterval):
			return context.Cause(ctx)
		}
	}
}

func (l *located) errorOf(f store.Failure) error {
	switch f {
	case store.Succeeded:
		return nil
	case store.ConditionFailed:
		return ErrPrecondition
	case store.NoSuchMultipart:
		return ErrNoSuchUpload
	case store.BlobPartMissing:
		return ErrInvalidPart
	case store.BlobStoreMoved:
		return &movedError{}
	case store.BlobWritesPaused:
		return errPaused
	case store.BlobMoveConflict:
		return errMoveConflict
	case store.BlobChangesLeft:
		return errChangesLeft
	case store.NoSuchBlobStore:
		return l.errNoSuchStore()
	case store.BlobStoreFull:
		return &Error{http.StatusInsufficientStorage, codeTooLarge, fmt.Sprintf(
			"blob store %s is full (limit %s, including unfinished uploads): delete objects, raise blob.%[1]s.size in perigee.toml, or move the store to S3", l.name, perigee.Bytes(SizeLimit(l.declaration)))}
	case store.BlobUploadMissing:
		return unavailable("nothing was written, because the upload paused for an hour or the store was restored meanwhile: upload it again")
	case store.RequestExpired:
		return unavailable("the write is more than %v old by the primary's clock and was not applied: synchronize the clocks of the nodes", store.RequestLifetime)
	}
	return fmt.Errorf("unknown failure %d: upgrade this node", f)
}

// look performs a read of the objects.
func (e embedded) look(ctx context.Context, req *request) (*reply, error) {
	out, err := e.call(ctx, e.storeID, req)
	switch {
	case err != nil:
		return nil, err
	case e.mover == "" && e.isInService(out.Place):
		return nil, &movedError{}
	}
	return out, nil
}

// isInService reports whether the store's objects belong in an S3 service. p is nil if the store does not exist yet.
func (e embedded) isInService(p *place) bool {
	if p == nil {
		return e.declaration.Store != ""
	}
	return p.Location != ""
}

func objectOf(b *store.Blob) (*Object, error) {
	o := &Object{Key: b.Key, Size: b.Size, ETag: b.ETag, Version: b.Token, Uploaded: b.Uploaded}
	if len(b.Metadata) == 0 {
		return o, nil
	}
	return o, json.Unmarshal(b.Metadata, &o.Metadata)
}

func (m Metadata) encode() []byte {
	data, _ := json.Marshal(m) // all fields can be encoded
	return data
}

func newToken() string {
	var raw [16]byte
	_, _ = rand.Read(raw[:]) // never fails
	return hex.EncodeToString(raw[:])
}

func (e embedded) Head(ctx context.Context, key string) (*Object, error) {
	out, err := e.look(ctx, &request{Read: readHead, Key: key})
	if err != nil || len(out.Blobs) == 0 {
		return nil, cmp.Or[error](err, ErrNotFound)
	}
	return objectOf(out.Blobs[0])
}

func (e embedded) Get(ctx context.Context, key string, o GetOptions) (*Object, io.ReadCloser, error) {
	out, err := e.look(ctx, &request{Read: readObject, Key: key, Range: o.Range, Conditions: o.OnlyIf})
	if err != nil || len(out.Blobs) == 0 {
		return nil, nil, cmp.Or[error](err, ErrNotFound)
	}
	object, err := objectOf(out.Blobs[0])
	if err != nil {
		return nil, nil, err
	}
	wanted, ok := rangeOrAll(o.Range).within(object.Size)
	switch {
	case !holds(o.OnlyIf, object):
		return object, nil, ErrPrecondition
	case o.Range != nil && !ok:
		return object, nil, ErrRange
	case o.Range != nil:
		object.Range = &wanted
	}
	body, err := e.newDownload(ctx, object, wanted, out.Data)
	if err != nil {
		return nil, nil, err
	}
	return object, body, nil
}

func (e embedded) Delete(ctx context.Context, keys ...string) error {
	return e.write(ctx, store.Op{Kind: store.OpBlobDelete, Blob: &store.BlobOp{Keys: keys}})
}

const embeddedCursor = "e"

func (e embedded) List(ctx context.Context, o ListOptions) (*Page, error) {
	req := &request{Read: readList, Key: o.Prefix, Delimiter: o.Delimiter, Limit: o.Limit}
	if o.StartAfter != "" {
		req.First = o.StartAfter + "\x00"
	}
	encoded, ours := strings.CutPrefix(o.Cursor, embeddedCursor)
	first, errDecode := base64.RawURLEncoding.DecodeString(encoded)
	req.First = max(req.First, string(first))
	out, err := e.look(ctx, req)
	if err != nil {
		return nil, err
	}
	if o.Cursor != "" && (!ours || errDecode != nil) { // only now, because the cursor may be valid where the store has moved
		return nil, errCursor
	}
	page := &Page{Prefixes: out.Prefixes}
	if out.Next != "" {
		page.Cursor = embeddedCursor + base64.RawURLEncoding.EncodeToString([]byte(out.Next))
	}
	for _, b := range out.Blobs {
		object, err := objectOf(b)
		if err != nil {
			return nil, err
		}
		page.Objects = append(page.Objects, object)
	}
	return page, nil
}

func (e embedded) CreateUpload(ctx context.Context, key string, m Metadata) (string, error) {
	id := newToken()
	return id, e.write(ctx, store.Op{
		Kind: store.OpBlobStart,
		Key:  key,
		Blob: &store.BlobOp{Multipart: id, Metadata: m.encode()},
	})
}

func (e embedded) CompleteUpload(ctx context.Context, key, id string, parts []Part) (*Object, error) {
	out, err := e.look(ctx, &request{Read: readParts, Key: key, Token: id})
	if err != nil || len(out.Blobs) == 0 {
		return nil, cmp.Or[error](err, ErrNoSuchUpload)
	}
	whole, stored := out.Blobs[0], out.Blobs[1:]
	args := &store.BlobOp{Multipart: id, Uploaded: time.Now().UnixMilli()}
	whole.Size = 0
	for i, part := range parts {
		at, ok := slices.BinarySearchFunc(stored, part.Number, func(b *store.Blob, number int) int { return cmp.Compare(b.Part, number) })
		if !ok || stored[at].ETag != part.ETag {
			return nil, ErrInvalidPart
		}
		if i < len(parts)-1 && stored[at].Size < minPartBytes {
			return nil, ErrPartTooSmall
		}
		args.Parts, whole.Size = append(args.Parts, stored[at].Token), whole.Size+stored[at].Size
	}
	args.ETag = MultipartETag(parts)
	if err := e.write(ctx, store.Op{Kind: store.OpBlobComplete, Key: key, Blob: args}); err != nil {
		return nil, err
	}
	whole.ETag, whole.Uploaded = args.ETag, args.Uploaded
	return objectOf(whole)
}

// MultipartETag returns the entity tag of an object that consists of the parts.
func MultipartETag(parts []Part) string {
	sums := md5.New()
	for _, part := range parts {
		sum, _ := hex.DecodeString(part.ETag) // a tag that PutPart did not make matches no object
		sums.Write(sum)
	}
	return fmt.Sprintf("%x-%d", sums.Sum(nil), len(parts))
}

func (e embedded) AbortUpload(ctx context.Context, key, id string) error {
	if _, err := e.look(ctx, &request{Read: readPlace}); err != nil {
		return err
	}
	return e.write(ctx, store.Op{Kind: store.OpBlobAbort, Key: key, Blob: &store.BlobOp{Multipart: id}})
}
