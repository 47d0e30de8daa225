// Package s3api serves S3's object API on blob stores. Each store is a bucket. An operation or an option that a store cannot
// honour gets the error NotImplemented.
//
// A Server does not check signatures, because its caller knows who asks: a guest by its transport, and a user by the key of the
// admin connection. CheckSignature is for a listener that others can reach. The package starts no goroutines.
package s3api

import (
	"encoding/xml"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// HostSuffix ends the host of every request of a guest.
const HostSuffix = ".s3.internal"

// Server answers the requests of clients that have the same rights.
type Server struct {
	Buckets []string // the sorted names of the stores
	Open    func(bucket string) (blob.Store, error)
	// Observe is called when a response begins. It is optional.
	Observe func(write bool, status int, elapsed time.Duration)
}

// call is one request.
type call struct {
	*http.Request
	server      *Server
	store       blob.Store // nil if the request names no bucket
	bucket, key string
	query       url.Values
}

// ForGuest returns the Server for the stores of a revision.
func ForGuest(stores *blob.Service, m *perigee.Manifest) *Server {
	return &Server{
		Buckets: slices.Sorted(maps.Keys(m.Blobs)),
		Open:    func(name string) (blob.Store, error) { return stores.OpenDeclared(m, name) },
		Observe: stores.Observer(),
	}
}

// RoundTrip implements http.RoundTripper. It never returns an error.
func (s *Server) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	resp := s.Serve(r)
	LowerMetadataNames(resp.Header)
	return resp, nil
}

// Serve answers a request.
func (s *Server) Serve(r *http.Request) *http.Response {
	began := time.Now()
	r = r.WithContext(r.Context())
	discardBody := ShareBody(r)
	resp, err := s.dispatch(r)
	if err != nil {
		discardBody()
		resp = ErrorResponse(r, err)
	}
	if s.Observe != nil {
		s.Observe(r.Method != "" && r.Method != http.MethodGet && r.Method != http.MethodHead, resp.StatusCode, time.Since(began))
	}
	return resp
}

// Target returns what a URL names, in the virtual-hosted style or in the path style.
func Target(u *url.URL) (bucket, key string) {
	path := strings.TrimPrefix(u.Path, "/")
	if bucket, ok := strings.CutSuffix(strings.ToLower(u.Host), "."+sqlapi.S3Host); ok {
		return bucket, path
	}
	bucket, key, _ = strings.Cut(path, "/")
	return bucket, key
}

func (s *Server) dispatch(r *http.Request) (_ *http.Response, err error) {
	// Another host may name a bucket in a way that Target would miss.
	if host := strings.ToLower(r.URL.Host); strings.HasSuffix(host, HostSuffix) && !strings.HasSuffix("."+host, "."+sqlapi.S3Host) {
		return nil, invalid("unknown host %.80q: use the endpoint http://%s", host, sqlapi.S3Host)
	}
	c := &call{Request: r, server: s}
	c.bucket, c.key = Target(r.URL)
	if c.query, err = url.ParseQuery(r.URL.RawQuery); err != nil {
		return nil, invalid("invalid query: %v", err)
	}
	c.takeHeadersFromQuery()
	op, err := c.operation()
	if err != nil {
		return nil, err
	}
	if op.level != onService {
		if c.store, err = s.open(c.bucket); err != nil {
			return nil, err
		}
	}
	return op.serve(c)
}

func (s *Server) open(bucket string) (blob.Store, error) {
	if !slices.Contains(s.Buckets, bucket) {
		return nil, Errorf(http.StatusNotFound, "NoSuchBucket", "%.80q is not one of the blob stores %q: declare a store with [blob.NAME] in perigee.toml", bucket, s.Buckets)
	}
	return s.Open(bucket)
}

// takeHeadersFromQuery undoes what an SDK does to presign a request.
func (c *call) takeHeadersFromQuery() {
	c.Header = c.Header.Clone()
	for name := range c.query {
		if strings.HasPrefix(strings.ToLower(name), "x-amz-") {
			c.Header.Set(name, c.query.Get(name))
			delete(c.query, name)
		}
	}
	delete(c.query, "x-id")                 // the operation's name
	if c.query.Get("versionId") == "null" { // the only version of an object
		delete(c.query, "versionId")
	}
}

func (c *call) respond(status int) (*http.Response, error) {
	return group.Respond(c.Request, status, http.Header{}, nil), nil
}

func (c *call) respondXML(element string, content any) (*http.Response, error) {
	return xmlResponse(c.Request, http.StatusOK, xml.Name{Space: "http://s3.amazonaws.com/doc/2006-03-01/", Local: element}, content), nil
}

func xmlResponse(r *http.Request, status int, element xml.Name, content any) *http.Response {
	var b strings.Builder
	_ = xml.NewEncoder(&b).EncodeElement(content, xml.StartElement{Name: element}) // the results always encode
	// Some clients only know the entity that S3 uses.
	text := xml.Header + strings.ReplaceAll(b.String(), "&#34;", "&quot;")
	return group.Respond(r, status, http.Header{"Content-Type": {"application/xml"}}, []byte(text))
}

func quote(etag string) string { return `"` + strings.Trim(etag, `"`) + `"` }

// formatTime has whole seconds, so that a listing agrees with the header Last-Modified.
func formatTime(unixMilli int64) string {
	return time.Unix(unixMilli/1000, 0).UTC().Format("2006-01-02T15:04:05.000Z")
}

// Error is a failure with one of S3's codes.
type Error struct {
	Status  int `xml:"-"`
	Code    string
	Message string
}

func (e *Error) Error() string { return e.Message }

// Errorf returns an Error.
func Errorf(status int, code, format string, args ...any) error {
	return &Error{status, code, fmt.Sprintf(format, args...)}
}

func invalid(format string, args ...any) error {
	return Errorf(http.StatusBadRequest, "InvalidArgument", format, args...)
}

func notImplemented(format string, args ...any) error {
	return Errorf(http.StatusNotImplemented, "NotImplemented", "blob stores do not support "+format, args...)
}

// ErrorResponse reports an Error, or an error of a blob.Store.
func ErrorResponse(r *http.Request, err error) *http.Response {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		cause := blob.ErrorOf(err)
		e = &Error{Message: cause.Text}
		e.Status, e.Code = cause.InS3()
	}
	return xmlResponse(r, e.Status, xml.Name{Local: "Error"}, e)
}
