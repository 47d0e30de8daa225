package blob

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/fxamacker/cbor/v2"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// A call to the primary is a POST with a request in CBOR, and its response is a reply in CBOR. Every call is repeatable.

// request is a write if it has an Op, and a read otherwise.
type request struct {
	id string // the ID of an earlier attempt at the write, if there was one

	Op *store.Op `cbor:"1,keyasint,omitempty"` // an OpBlobPut may have up to maxWholeBytes

	Read       readKind   `cbor:"2,keyasint,omitempty"`
	Key        string     `cbor:"3,keyasint,omitempty"` // for readList, the prefix
	Token      string     `cbor:"4,keyasint,omitempty"`
	Range      *Range     `cbor:"5,keyasint,omitempty"`
	Conditions Conditions `cbor:"6,keyasint,omitempty"`
	First      string     `cbor:"7,keyasint,omitempty"`
	Delimiter  string     `cbor:"8,keyasint,omitempty"`
	Limit      int        `cbor:"9,keyasint,omitempty"`
	// Stream asks for further replies to readData, each with the next maxReadBytes of Range. The response may end after any of
	// them.
	Stream bool `cbor:"20,keyasint,omitempty"`
}

type readKind uint8

const (
	readPlace   readKind = 1 // only reply.Place
	readHead    readKind = 2 // the object with Key
	readObject  readKind = 3 // the same with the beginning of Range, if it meets Conditions
	readData    readKind = 4 // Range of the object with Token
	readList    readKind = 5
	readParts   readKind = 6 // the multipart upload with Key and Token, followed by its parts
	readChanges readKind = 7 // Limit changes of a move, and the number of multipart uploads

	readSigningKey readKind = 8 // the key of the signed URLs, in reply.Data
	readUploads    readKind = 9 // Limit multipart uploads with the prefix Key, after that with the key First and Token
)

type reply struct {
	Failure  store.Failure      `cbor:"1,keyasint,omitempty"`
	Place    *place             `cbor:"2,keyasint,omitempty"` // after a read; nil if the store does not exist
	Blobs    []*store.Blob      `cbor:"3,keyasint,omitempty"`
	Data     []byte             `cbor:"4,keyasint,omitempty"`
	Prefixes []string           `cbor:"5,keyasint,omitempty"`
	Next     string             `cbor:"6,keyasint,omitempty"` // First for the next page
	Changes  []store.BlobChange `cbor:"7,keyasint,omitempty"`
	Uploads  int64              `cbor:"8,keyasint,omitempty"`
}

// maxMessageBytes exceeds the largest page of a listing.
const maxMessageBytes = 64 << 20

// decoder accepts the positions of listings, which are not UTF-8.
var decoder, _ = cbor.DecOptions{UTF8: cbor.UTF8DecodeInvalid}.DecMode() // the options are valid

// call sends a request to the primary, and repeats it during a failover.
func (s *Service) call(ctx context.Context, id storeID, req *request) (_ *reply, err error) {
	if op := req.Op; op != nil && len(op.Value) > 0 {
		done, err := s.admit(ctx, id.function, op)
		if err != nil {
			return nil, err
		}
		defer done()
	}
	if req.isBulky() {
		var release func(error)
		if release, err = s.sending.acquire(ctx, id.function, req.chunks()); err != nil {
			return nil, err
		}
		defer func() { release(err) }()
	}
	body, err := cbor.Marshal(req)
	if err != nil {
		return nil, err
	}
	r := s.newPost(ctx, req)
	for range 3 { // a failover or an upgrade can cut a reply off after it has begun
		var resp *http.Response
		if resp, err = s.cfg.Groups.Route(s.newCall(id, r, req, body)); err != nil {
			return nil, err
		}
		var data []byte
		data, err = readMessage(resp.Body, resp.ContentLength)
		resp.Body.Close()
		if err != nil {
			continue
		}
		if resp.StatusCode != http.StatusOK {
			return nil, group.Errorf(resp.StatusCode, "%s", bytes.TrimSpace(data))
		}
		out := &reply{}
		return out, decoder.Unmarshal(data, out)
	}
	return nil, group.UnavailableError(s.newCall(id, r, req, body), fmt.Errorf("read the primary's response: %w", err))
}

// newPost returns the request for one call and its repetitions.
func (s *Service) newPost(ctx context.Context, req *request) *http.Request {
	r := &http.Request{
		Method: http.MethodPost,
		URL:    &url.URL{Path: "/"},
		Header: http.Header{group.HeaderRequestID: {cmp.Or(req.id, s.newRequestID())}},
	}
	return r.WithContext(ctx)
}

func (s *Service) newRequestID() string {
	id := store.NewRequestID(s.cfg.Groups.Clock().Now())
	return hex.EncodeToString(id[:])
}

func (s *Service) admit(ctx context.Context, function string, op *store.Op) (done func(), err error) {
	return s.cfg.Groups.Admit(ctx, group.PendingWrite{
		Function:  function,
		Stores:    "blob stores",
		Bytes:     len(op.Value),
		Continues: op.Blob.Offset > 0,
	})
}

// isBulky reports whether a write must wait for its turn, so that it does not hold up the group's small writes.
func (req *request) isBulky() bool { return req.Op != nil && len(req.Op.Value) > group.LargeWriteBytes }

// chunks returns the number of chunks in a write.
func (req *request) chunks() int {
	return (len(req.Op.Value) + store.BlobChunkBytes - 1) / store.BlobChunkBytes
}

type requestKey struct{}

func (s *Service) newCall(id storeID, r *http.Request, req *request, body []byte) *group.Call {
	r = r.WithContext(context.WithValue(r.Context(), requestKey{}, req))
	r.ContentLength, r.GetBody = int64(len(body)), func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	return &group.Call{
		Kind:            s.kind,
		Function:        id.function,
		Name:            id.name,
		Request:         r,
		Repeatable:      true,
		EndsAtFailover:  req.Stream,
		ReadOnly:        req.Op == nil,
		LocalRead:       req.isLocal(r.Context()),
		Strict:          req.Read == readPlace || req.Read == readSigningKey,
		RepeatIfRefused: req.Op == nil, // keeps errors from suggesting max-stale, which blob stores do not have
	}
}

// receive decodes a call from another node or process.
func (s *Service) receive(function, name string, r *http.Request) (*group.Call, error) {
	req := &request{}
	body, err := readMessage(r.Body, r.ContentLength)
	if err != nil {
		return nil, group.RetryLater("the request is incomplete: %v", err)
	}
	if err := decoder.Unmarshal(body, req); err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "invalid blob request: %v", err)
	}
	return s.newCall(storeID{function, name}, r, req, body), nil
}

func readMessage(body io.Reader, size int64) ([]byte, error) {
	data, end, err := readUpTo(body, maxMessageBytes, size, nil)
	if err == nil && (!end || int64(len(data)) < size) {
		err = fmt.Errorf("the message has an invalid length of %d bytes", len(data))
	}
	return data, err
}

func respondCBOR(r *http.Request, v any) (*http.Response, error) {
	body, err := cbor.Marshal(v)
	if err != nil {
		return nil, err
	}
	return group.Respond(r, http.StatusOK, http.Header{}, body), nil
}
