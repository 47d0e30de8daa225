package wasihttp

import (
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/abi"
)

// httpFunctions implements wasi:http/types. A result's payload is at offset 8 if it can be an error-code, and otherwise
// at offset 4.
var httpFunctions = slices.Concat(headerFieldsFunctions, incomingHTTPFunctions, outgoingHTTPFunctions, requestOptionsFunctions, []hostFunction{
	{"http-error-code", "ii:", func(c *Call, p []uint64) {
		c.putUint8(p[1], 1)
		c.putHTTPError(p[1]+8, getResource[error](c, p[0]))
	}},
})

var incomingHTTPFunctions = []hostFunction{
	{"[method]incoming-request.method", "ii:", func(c *Call, p []uint64) { c.putMethod(p[1], c.Request.Method) }},
	{"[method]incoming-request.path-with-query", "ii:", func(c *Call, p []uint64) { c.putOptionalString(p[1], origin.RequestTarget(c.Request.URL)) }},
	{"[method]incoming-request.scheme", "ii:", func(c *Call, p []uint64) {
		c.putUint8(p[1], 1)
		c.putUint8(p[1]+4, 0)
		if isSecure(c.Request) {
			c.putUint8(p[1]+4, 1)
		}
	}},
	{"[method]incoming-request.authority", "ii:", func(c *Call, p []uint64) { c.putOptionalString(p[1], c.Request.Host) }},
	{"[method]incoming-request.headers", "i:i", func(c *Call, p []uint64) {
		getResource[*incomingRequest](c, p[0])
		p[0] = c.addResource(c.immutableFields(requestHeader(c.Request)))
	}},
	{"[method]incoming-request.consume", "ii:", func(c *Call, p []uint64) {
		r := getResource[*incomingRequest](c, p[0])
		if r.consumed {
			c.putUint8(p[1], 1)
			return
		}
		r.consumed = true
		c.putHandle(p[1], c.clientBody())
	}},
	{"[resource-drop]incoming-request", "i:", dropResource},

	{"[method]incoming-response.status", "i:i", func(c *Call, p []uint64) { p[0] = uint64(getResource[*incomingResponse](c, p[0]).StatusCode) }},
	{"[method]incoming-response.headers", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(c.immutableFields(getResource[*incomingResponse](c, p[0]).Header))
	}},
	{"[method]incoming-response.consume", "ii:", consumeResponse},
	{"[resource-drop]incoming-response", "i:", dropResource},

	{"[method]incoming-body.stream", "ii:", func(c *Call, p []uint64) {
		b := getResource[*incomingBody](c, p[0])
		if b.streamOpened {
			c.putUint8(p[1], 1)
			return
		}
		b.streamOpened = true
		c.putHandle(p[1], b.source)
	}},
	{"[static]incoming-body.finish", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(&futureTrailers{body: takeResource[*incomingBody](c, p[0])})
	}},
	{"[resource-drop]incoming-body", "i:", dropResource},

	{"[method]future-trailers.subscribe", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(pollable(getResource[*futureTrailers](c, p[0]).body.discardUntilEOF))
	}},
	{"[method]future-trailers.get", "ii:", getTrailers},
	{"[resource-drop]future-trailers", "i:", dropResource},
}

type incomingRequest struct{ consumed bool }

func (r *incomingRequest) drop(c *Call) {
	if !r.consumed {
		c.upload.dropped = true
	}
}

func (c *Call) clientBody() *incomingBody {
	return &incomingBody{source: c.clientReader(), trailer: func() http.Header { return c.Request.Trailer }}
}

// clientReader returns the reader of the request body.
func (c *Call) clientReader() *asyncBodyReader {
	if c.upload.reader == nil {
		c.upload.reader = c.newClientReader()
	}
	return c.upload.reader
}

func (c *Call) newClientReader() *asyncBodyReader {
	s := c.newBodyReader(c.Request.Body, true, func(int) error { return nil })
	if c.Request.Body == nil || c.Request.Body == http.NoBody {
		s.err = io.EOF
	}
	if c.config.Standalone && c.Request.ContentLength > 0 { // the client of a duplex stream may be waiting for the guest
		s.readGrace = maxReadGrace
	}
	return s
}

// responseOutparam is the response-outparam resource, through which the guest sets its response.
type responseOutparam struct{}

// requestHeader returns the request headers that are visible to a wasi:http guest.
func requestHeader(r *http.Request) http.Header {
	h := make(http.Header, len(r.Header)+1)
	for name, values := range r.Header {
		if !isConnectionHeader(name) {
			h[name] = values
		}
	}
	expected := r.Method == http.MethodPost || r.Method == http.MethodPut || r.Method == http.MethodPatch
	if r.ContentLength > 0 || (r.ContentLength == 0 && expected) {
		h["Content-Length"] = []string{strconv.FormatInt(r.ContentLength, 10)}
	}
	return h
}

// isSecure reports whether the client used TLS.
func isSecure(r *http.Request) bool {
	if proto := r.Header.Get("X-Forwarded-Proto"); proto != "" { // set by the gateway that terminated TLS
		return proto == "https"
	}
	return r.TLS != nil
}

// httpMethods lists the cases of the method variant, except the final other(string).
var httpMethods = []string{"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"}

func (c *Call) putMethod(p uint64, method string) {
	i := slices.Index(httpMethods, method)
	if i < 0 {
		i = len(httpMethods)
		putList(c, p+4, method)
	}
	c.putUint8(p, byte(i))
}

// putOptionalString writes an option<string>, using none for the empty string.
func (c *Call) putOptionalString(p uint64, s string) {
	c.putUint8(p, 0)
	if s != "" {
		c.putUint8(p, 1)
		putList(c, p+4, s)
	}
}

// incomingBody is the body of the incoming request or of the response to an outbound request.
type incomingBody struct {
	source       *asyncBodyReader
	trailer      func() http.Header
	close        func() // closes the outbound request; may be nil
	streamOpened bool
}

func (b *incomingBody) drop(c *Call) {
	if b.source.isClientBody {
		c.upload.dropped = true
	}
	if b.close != nil {
		c.Await(b.close)
	}
}

// discardUntilEOF discards unread data and returns an event that is ready at the end of the body.
func (b *incomingBody) discardUntilEOF() pollEvent {
	b.source.readAhead = nil
	for {
		if e := b.source.ready(); !e.isReady() {
			return e
		}
		if b.source.err != nil {
			return pollEvent{}
		}
		b.source.buf = nil
	}
}

type futureTrailers struct {
	body      *incomingBody
	retrieved bool
}

func (f *futureTrailers) drop(c *Call) { f.body.drop(c) }

// getTrailers returns option<result<result<option<trailers>, error-code>>>. The outer result is an error if the
// trailers were already retrieved.
func getTrailers(c *Call, p []uint64) {
	f, at := getResource[*futureTrailers](c, p[0]), p[1]
	if !f.body.discardUntilEOF().isReady() {
		c.putUint8(at, 0)
		return
	}
	c.putUint8(at, 1)
	if f.retrieved {
		c.putUint8(at+8, 1)
		return
	}
	f.retrieved = true
	c.putUint8(at+8, 0)
	if err := f.body.source.err; err != io.EOF {
		c.putTrailers(at+16, nil, err)
		return
	}
	c.putTrailers(at+16, f.body.trailer(), nil)
}

// headerFields are headers or trailers.
type headerFields struct {
	abi.Fields
	immutable bool
}

func (c *Call) immutableFields(h http.Header) *headerFields {
	return &headerFields{Fields: abi.NewFields(h, c.Limits), immutable: true}
}

// Cases of the header-error variant.
const (
	headerErrInvalidSyntax = iota
	headerErrForbidden
	headerErrImmutable
)

// isConnectionHeader reports whether name is Host or a hop-by-hop header, which guests cannot set.
func isConnectionHeader(name string) bool {
	switch http.CanonicalHeaderKey(name) {
	case "Connection", "Host", "Http2-Settings", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Transfer-Encoding", "Upgrade":
		return true
	}
	return false
}

// modifyHeaders validates a header modification, calls apply and writes the result. at is the offset of the error
// payload.
func (c *Call) modifyHeaders(f *headerFields, name string, values []string, result, at uint64, apply func() error) bool {
	code := -1
	asksToClose := len(values) == 1 && abi.AsksToClose(name, values[0])
	switch {
	case f.immutable:
		code = headerErrImmutable
	case !abi.Token(name), slices.ContainsFunc(values, func(v string) bool { return strings.ContainsAny(v, "\r\n\x00") }):
		code = headerErrInvalidSyntax
	case isConnectionHeader(name) && !asksToClose:
		code = headerErrForbidden
	}
	if code >= 0 {
		c.putUint8(result, 1)
		c.putUint8(result+c.payloadOffset(at), byte(code))
		return false
	}
	c.Must(apply())
	c.putUint8(result, 0)
	return true
}

var headerFieldsFunctions = []hostFunction{
	{"[constructor]fields", ":i", func(c *Call, p []uint64) { p[0] = c.addResource(&headerFields{Fields: abi.NewFields(nil, c.Limits)}) }},
	{"[static]fields.from-list", "iii:", func(c *Call, p []uint64) {
		f := &headerFields{Fields: abi.NewFields(nil, c.Limits)}
		for i := range p[1] {
			at := p[0] + 16*i
			name, value := c.readString(c.getUint32(at), c.getUint32(at+4)), c.readString(c.getUint32(at+8), c.getUint32(at+12))
			if !c.modifyHeaders(f, name, []string{value}, p[2], 4, func() error { return f.Add(name, value) }) {
				return
			}
		}
		c.putHandle(p[2], f)
	}},
	{"[method]fields.get", "iiii:", func(c *Call, p []uint64) {
		c.putStrings(p[3], getResource[*headerFields](c, p[0]).Values(c.readString(p[1], p[2])))
	}},
	{"[method]fields.has", "iii:i", func(c *Call, p []uint64) {
		has := len(getResource[*headerFields](c, p[0]).Values(c.readString(p[1], p[2]))) > 0
		p[0] = 0
		if has {
			p[0] = 1
		}
	}},
	{"[method]fields.set", "iiiiii:", func(c *Call, p []uint64) {
		f, name := getResource[*headerFields](c, p[0]), c.readString(p[1], p[2])
		var values []string
		for i := range min(p[4], uint64(c.Limits.Headers)+1) {
			values = append(values, c.readString(c.getUint32(p[3]+8*i), c.getUint32(p[3]+8*i+4)))
		}
		c.modifyHeaders(f, name, values, p[5], 1, func() (err error) {
			f.Remove(name)
			for _, v := range values {
				if err == nil {
					err = f.Add(name, v)
				}
			}
			return err
		})
	}},
	{"[method]fields.append", "iiiiii:", func(c *Call, p []uint64) {
		f, name, value := getResource[*headerFields](c, p[0]), c.readString(p[1], p[2]), c.readString(p[3], p[4])
		c.modifyHeaders(f, name, []string{value}, p[5], 1, func() error { return f.Add(name, value) })
	}},
	{"[method]fields.delete", "iiii:", func(c *Call, p []uint64) {
		f, name := getResource[*headerFields](c, p[0]), c.readString(p[1], p[2])
		c.modifyHeaders(f, name, nil, p[3], 1, func() error {
			f.Remove(name)
			return nil
		})
	}},
	{"[method]fields.entries", "ii:", listFields},
	{"[method]fields.clone", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(&headerFields{Fields: abi.NewFields(getResource[*headerFields](c, p[0]).Map(), c.Limits)})
	}},
	{"[resource-drop]fields", "i:", dropResource},
}

func listFields(c *Call, p []uint64) {
	f := getResource[*headerFields](c, p[0])
	var pairs [][2]string
	for _, name := range f.Names() {
		for _, v := range f.Map()[name] {
			pairs = append(pairs, [2]string{strings.ToLower(name), v})
		}
	}
	c.putPairs(p[1], pairs)
}
