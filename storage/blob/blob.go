// Package blob stores the files of functions. A guest reaches a store at http://NAME.blob.internal/KEY from any node
// (http.go), and the rules for keys, conditions and multipart uploads are those of R2.
//
// Store has two implementations. The embedded one keeps chunks in the function's replica group (embedded.go). The node
// that runs the guest cuts an upload into chunks and sends each as a repeatable call, so the primary never waits for a
// client, and a failover only delays a transfer. The other one uses an S3 service (s3.go), and keeps nothing about the
// objects on the nodes.
//
// The replica group records which of the two has a store's objects. The manifest only chooses for a new store, so no
// deploy or rollback can switch a function to an empty one. location.go follows that record, and move.go changes it.
//
// sign.go issues signed URLs, and signedrequest.go serves them.
//
// New starts nothing. Background work runs as jobs of the group.Service.
package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/storage/store"
)

// Store is a set of objects. A size of -1 is unknown. A write that fails with a status below 500 has changed nothing.
type Store interface {
	Head(ctx context.Context, key string) (*Object, error)
	// Get also returns the object with ErrPrecondition and ErrRange. The body has the data of exactly that object, or ends
	// with an error.
	Get(ctx context.Context, key string, o GetOptions) (*Object, io.ReadCloser, error)
	Put(ctx context.Context, key string, body io.Reader, size int64, o PutOptions) (*Object, error)
	Delete(ctx context.Context, keys ...string) error
	List(ctx context.Context, o ListOptions) (*Page, error)

	CreateUpload(ctx context.Context, key string, m Metadata) (id string, err error)
	PutPart(ctx context.Context, key, id string, number int, body io.Reader, size int64) (Part, error)
	Parts(ctx context.Context, key, id string) ([]StoredPart, error)
	Uploads(ctx context.Context, prefix string, after Upload, limit int) (_ []Upload, more bool, _ error)
	CompleteUpload(ctx context.Context, key, id string, parts []Part) (*Object, error)
	AbortUpload(ctx context.Context, key, id string) error
}

// Object describes a stored file.
type Object struct {
	Key      string `json:"key"`
	Size     int64  `json:"size"`
	ETag     string `json:"etag"` // without quotes
	Version  string `json:"version"`
	Uploaded int64  `json:"uploaded"` // in Unix milliseconds
	Metadata
	Range *Range `json:"range,omitempty"` // the part that Get returns, if it was asked for one
}

// Metadata is stored with an object. Its JSON encoding is a stored format.
type Metadata struct {
	HTTP      HTTPMetadata      `json:"httpMetadata,omitzero"`
	Custom    map[string]string `json:"customMetadata,omitempty"`
	Checksums map[string]string `json:"checksums,omitempty"` // hexadecimal, by algorithm; Put verifies them
}

// HTTPMetadata holds the headers with which an object should be served.
type HTTPMetadata struct {
	ContentType        string `json:"contentType,omitempty"`
	ContentLanguage    string `json:"contentLanguage,omitempty"`
	ContentDisposition string `json:"contentDisposition,omitempty"`
	ContentEncoding    string `json:"contentEncoding,omitempty"`
	CacheControl       string `json:"cacheControl,omitempty"`
	CacheExpiry        int64  `json:"cacheExpiry,omitempty"` // in Unix milliseconds
}

// Conditions restrict a read or a write by the key's current object.
type Conditions = store.BlobConditions

// Range selects bytes of an object. A negative Offset counts from the end, and a Length of 0 means up to the end.
type Range struct {
	Offset int64 `json:"offset"`
	Length int64 `json:"length"`
}

// within returns the bytes that r selects in an object of a size, and whether there are any.
func (r Range) within(size int64) (Range, bool) {
	if r.Offset < 0 {
		r.Offset = max(0, size+r.Offset)
	}
	if r.Length == 0 || r.Length > size-r.Offset {
		r.Length = size - r.Offset
	}
	return r, r.Length > 0
}

// GetOptions are the options of Store.Get.
type GetOptions struct {
	Range  *Range
	OnlyIf Conditions
}

// PutOptions are the options of Store.Put.
type PutOptions struct {
	Metadata
	OnlyIf Conditions

	original *Object // of a copy, which keeps its entity tag and time
}

// ListOptions select a page of a listing.
type ListOptions struct {
	Prefix, Delimiter, StartAfter, Cursor string

	Limit        int  // of objects and prefixes together; 0 = the maximum
	HTTP, Custom bool // include that metadata
}

// Page is a part of a listing, in key order. It may be short before the end.
type Page struct {
	Objects  []*Object `json:"objects"`
	Prefixes []string  `json:"prefixes"`         // each stands for the keys that have the delimiter after the prefix
	Cursor   string    `json:"cursor,omitempty"` // "" at the end
}

// Part identifies a part of a multipart upload.
type Part struct {
	Number int    `json:"partNumber"`
	ETag   string `json:"etag"`
}

// The limits of R2.
const (
	maxKeyBytes        = 1024
	maxMetadataBytes   = 8192
	maxKeys            = 1000 // of a page, and of one Delete
	maxKeysWithDetails = 100  // of a page with metadata
	maxParts           = 10_000
	minPartBytes       = 5 << 20 // except for the last part
)

// Error is a failure with an HTTP status and one of R2's error codes.
type Error struct {
	Status, Code int
	Text         string
}

func (e *Error) Error() string { return e.Text }

const (
	codeInternal         = 10001
	codeAccessDenied     = 10003
	codeNoSuchStore      = 10006
	codeMetadataTooLarge = 10012
	codeInvalidKey       = 10020
	codeInvalidLimit     = 10022
	codeInvalidArgument  = 10029
	codeLengthRequired   = 10033
	codeBadDigest        = 10037
	codeUnavailable      = 10043
	codeTooLarge         = 100100
)

// The errors that both implementations return.
var (
	ErrNotFound     = &Error{http.StatusNotFound, 10007, "the key does not exist"}
	ErrPrecondition = &Error{http.StatusPreconditionFailed, 10031, "the object does not meet the conditions"}
	ErrRange        = &Error{http.StatusRequestedRangeNotSatisfiable, 10039, "the range is outside the object"}
	ErrNoSuchUpload = &Error{http.StatusBadRequest, 10024, "the multipart upload does not exist: it was completed or aborted, or has expired"}
	ErrInvalidPart  = &Error{http.StatusBadRequest, 10025, "a part does not exist, has another etag, or is listed twice"}
	ErrPartTooSmall = &Error{http.StatusBadRequest, 10011, "every part but the last must have at least 5 MiB"}

	errCursor = invalid("invalid cursor: pass the cursor of the previous page, or start again if the store has moved")
)

func invalid(format string, args ...any) *Error {
	return &Error{http.StatusBadRequest, codeInvalidArgument, fmt.Sprintf(format, args...)}
}

func unavailable(format string, args ...any) *Error {
	return &Error{http.StatusServiceUnavailable, codeUnavailable, fmt.Sprintf(format, args...)}
}

func checkKeys(keys ...string) error {
	if len(keys) > maxKeys {
		return invalid("there are %d keys: delete at most %d at a time", len(keys), maxKeys)
	}
	for _, key := range keys {
		if key == "" || len(key) > maxKeyBytes || !utf8.ValidString(key) {
			return &Error{http.StatusBadRequest, codeInvalidKey, fmt.Sprintf("invalid key %.80q: use 1 to %d bytes of UTF-8", key, maxKeyBytes)}
		}
	}
	return nil
}

func (m *Metadata) check() error {
	size := 0
	for _, value := range m.HTTP.headers() {
		size += len(*value)
		if !isHeaderValue(*value) {
			return invalid("the HTTP metadata %.80q has a control character", *value)
		}
	}
	for name, value := range m.Custom {
		size += len(name) + len(value)
	}
	if size > maxMetadataBytes {
		return &Error{http.StatusBadRequest, codeMetadataTooLarge, fmt.Sprintf("the metadata has %d bytes, but the limit is %d: store large values in an object", size, maxMetadataBytes)}
	}
	return nil
}

// CheckContentType returns the error that a write with this media type would get. A client calls it first, because a server
// refuses a very long header without reading it.
func CheckContentType(mediaType string) error {
	return (&Metadata{HTTP: HTTPMetadata{ContentType: mediaType}}).check()
}

// headers returns the text fields by the names of their headers.
func (m *HTTPMetadata) headers() map[string]*string {
	return map[string]*string{
		"Content-Type": &m.ContentType, "Content-Language": &m.ContentLanguage, "Content-Disposition": &m.ContentDisposition,
		"Content-Encoding": &m.ContentEncoding, "Cache-Control": &m.CacheControl,
	}
}

func isHeaderValue(text string) bool {
	for _, c := range []byte(text) {
		if (c < ' ' && c != '\t') || c == 0x7f {
			return false
		}
	}
	return true
}

// holds evaluates conditions for an object, which may be nil.
func holds(c Conditions, o *Object) bool {
	if o == nil {
		return c.Hold(nil)
	}
	return c.Hold(&store.Blob{ETag: o.ETag, Uploaded: o.Uploaded})
}

func isConditional(c Conditions) bool {
	return len(c.Match)+len(c.NotMatch) > 0 || c.Before != nil || c.After != nil
}

// headOrNil is Head, but a missing key is no error.
func headOrNil(ctx context.Context, s Store, key string) (*Object, error) {
	o, err := s.Head(ctx, key)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return o, err
}
