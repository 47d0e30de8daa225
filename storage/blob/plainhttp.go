package blob

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
)

// Browsers and S3 clients expect an object's metadata in the standard headers, where the bindings use Header.

// HTTPMetadataOf returns the metadata in the headers of an upload.
func HTTPMetadataOf(h http.Header) (m HTTPMetadata) {
	for name, field := range m.headers() {
		*field = h.Get(name)
	}
	return m
}

// BodyOf returns the body of a request and its size, or -1.
func BodyOf(r *http.Request) (io.Reader, int64) {
	if r.Body == nil || r.Body == http.NoBody {
		return http.NoBody, 0
	}
	return r.Body, cmp.Or(r.ContentLength, -1) // in a client's request, 0 with a body means unknown
}

// ServeDownload answers a GET or HEAD of an object, with its conditions and its range. With ErrRange, it also returns a
// response that has the header Content-Range.
func ServeDownload(r *http.Request, s Store, key string) (*http.Response, *Object, error) {
	options := GetOptions{Range: ParseRange(r.Header.Get("Range")), OnlyIf: ConditionsOf(r.Header)}
	o, body, err := read(r, s, key, options)

	// A date is no strong validator, because an object can change twice in a second.
	version := r.Header.Get("If-Range")
	isConditionalRange := version != "" && options.Range != nil
	if isConditionalRange && o != nil && version != `"`+o.ETag+`"` {
		if err == nil {
			body.Close()
		}
		options.Range = nil
		o, body, err = read(r, s, key, options)
	}

	var resp *http.Response
	switch {
	case isNotModified(err, options.OnlyIf, o):
		resp = group.Respond(r, http.StatusNotModified, http.Header{}, nil)
	case errors.Is(err, ErrRange):
		return group.Respond(r, ErrRange.Status, http.Header{"Content-Range": {fmt.Sprintf("bytes */%d", o.Size)}}, nil), o, err
	case err != nil:
		return nil, nil, err
	default:
		resp = respondWithData(r, o, body)
		for name, value := range o.HTTP.headers() {
			if *value != "" {
				resp.Header.Set(name, *value)
			}
		}
		if o.HTTP.CacheExpiry != 0 {
			resp.Header.Set("Expires", time.UnixMilli(o.HTTP.CacheExpiry).UTC().Format(http.TimeFormat))
		}
	}

	setValidators(resp.Header, o)
	return resp, o, nil
}

// read is Store.Get, but reads no data for a HEAD request.
func read(r *http.Request, s Store, key string, options GetOptions) (*Object, io.ReadCloser, error) {
	if r.Method != http.MethodHead {
		return s.Get(r.Context(), key, options)
	}
	o, err := s.Head(r.Context(), key)
	if err == nil && !holds(options.OnlyIf, o) {
		err = ErrPrecondition
	}
	return o, http.NoBody, err
}

// isNotModified reports whether a read has failed only because the client has the current version.
func isNotModified(err error, c Conditions, o *Object) bool {
	return errors.Is(err, ErrPrecondition) && holds(Conditions{Match: c.Match, Before: c.Before}, o)
}

func respondWithData(r *http.Request, o *Object, body io.ReadCloser) *http.Response {
	h, status, length := http.Header{"Accept-Ranges": {"bytes"}}, http.StatusOK, o.Size
	h.Set("Content-Type", cmp.Or(o.HTTP.ContentType, "application/octet-stream"))
	if o.Range != nil {
		status, length = http.StatusPartialContent, o.Range.Length
		h.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", o.Range.Offset, o.Range.Offset+length-1, o.Size))
	}
	resp := group.Respond(r, status, h, nil)
	resp.Body, resp.ContentLength = body, length
	h.Set("Content-Length", strconv.FormatInt(length, 10))
	return resp
}

func setValidators(h http.Header, o *Object) {
	h.Set("Etag", `"`+o.ETag+`"`)
	h.Set("Last-Modified", time.UnixMilli(o.Uploaded).UTC().Format(http.TimeFormat))
}

// ErrorOf converts any error of a Store.
func ErrorOf(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	p, fromGroup := errors.AsType[*group.StatusError](err)
	if !fromGroup {
		return &Error{http.StatusInternalServerError, codeInternal, err.Error()}
	}
	e := unavailable("%s", p.Text)
	if p.Status == http.StatusInsufficientStorage || p.Status == http.StatusForbidden {
		e.Status = p.Status
	}
	return e
}

// s3Codes has S3's names for the codes of R2.
var s3Codes = map[int]string{
	codeAccessDenied:     "AccessDenied",
	codeNoSuchStore:      "NoSuchBucket",
	codeMetadataTooLarge: "MetadataTooLarge",
	codeInvalidKey:       "InvalidArgument",
	codeInvalidLimit:     "InvalidArgument",
	codeInvalidArgument:  "InvalidArgument",
	codeLengthRequired:   "MissingContentLength",
	codeBadDigest:        "BadDigest",
	codeUnavailable:      "ServiceUnavailable",
	codeTooLarge:         "EntityTooLarge",
	ErrNotFound.Code:     "NoSuchKey",
	ErrPrecondition.Code: "PreconditionFailed",
	ErrRange.Code:        "InvalidRange",
	ErrNoSuchUpload.Code: "NoSuchUpload",
	ErrInvalidPart.Code:  "InvalidPart",
	ErrPartTooSmall.Code: "EntityTooSmall",
}

// InS3 returns the status and the code that the error has in S3's API.
func (e *Error) InS3() (status int, code string) {
	switch {
	case e.Status == http.StatusForbidden:
		return e.Status, "AccessDenied"
	case e.Status == http.StatusInsufficientStorage:
		return e.Status, "QuotaExceeded"
	case e.Code == codeNoSuchStore, e.Code == ErrNoSuchUpload.Code:
		return http.StatusNotFound, s3Codes[e.Code]
	}
	return e.Status, cmp.Or(s3Codes[e.Code], "InternalError")
}
