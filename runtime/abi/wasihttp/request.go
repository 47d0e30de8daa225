package wasihttp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
)

var requestFunctions = []hostFunction{
	{"[constructor]outgoing-request", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(&outgoingRequest{header: takeResource[*headerFields](c, p[0]), method: http.MethodGet})
	}},
	{"[method]outgoing-request.method", "ii:", func(c *Call, p []uint64) { c.putMethod(p[1], getResource[*outgoingRequest](c, p[0]).method) }},
	{"[method]outgoing-request.set-method", "iiii:i", func(c *Call, p []uint64) {
		r, method := getResource[*outgoingRequest](c, p[0]), ""
		if p[1] < uint64(len(httpMethods)) {
			method = httpMethods[p[1]]
		} else {
			method = c.readString(p[2], p[3])
		}
		p[0] = setIfValid(&r.method, method, abi.Token(method))
	}},
	{"[method]outgoing-request.path-with-query", "ii:", func(c *Call, p []uint64) { c.putOptionalString(p[1], getResource[*outgoingRequest](c, p[0]).path) }},
	{"[method]outgoing-request.set-path-with-query", "iiii:i", func(c *Call, p []uint64) {
		r, path := getResource[*outgoingRequest](c, p[0]), c.readOptionalString(p[1:])
		_, err := url.Parse("http://host" + path)
		p[0] = setIfValid(&r.path, path, err == nil && (path == "" || path[0] == '/' || path[0] == '?'))
	}},
	{"[method]outgoing-request.scheme", "ii:", func(c *Call, p []uint64) {
		r := getResource[*outgoingRequest](c, p[0])
		c.putUint8(p[1], 0)
		if i := slices.Index(urlSchemes, r.scheme); r.scheme != "" {
			c.putUint8(p[1], 1)
			if i < 0 {
				i = len(urlSchemes)
				putList(c, p[1]+8, r.scheme)
			}
			c.putUint8(p[1]+4, byte(i))
		}
	}},
	{"[method]outgoing-request.set-scheme", "iiiii:i", func(c *Call, p []uint64) {
		r, scheme := getResource[*outgoingRequest](c, p[0]), ""
		switch {
		case p[1] == 0:
		case p[2] < uint64(len(urlSchemes)):
			scheme = urlSchemes[p[2]]
		default:
			scheme = c.readString(p[3], p[4])
		}
		p[0] = setIfValid(&r.scheme, scheme, scheme == "" || abi.Token(scheme))
	}},
	{"[method]outgoing-request.authority", "ii:", func(c *Call, p []uint64) { c.putOptionalString(p[1], getResource[*outgoingRequest](c, p[0]).authority) }},
	{"[method]outgoing-request.set-authority", "iiii:i", func(c *Call, p []uint64) {
		r, authority := getResource[*outgoingRequest](c, p[0]), c.readOptionalString(p[1:])
		u, err := url.Parse("http://" + authority)
		p[0] = setIfValid(&r.authority, authority, err == nil && u.Host == authority)
	}},
	{"[method]outgoing-request.headers", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(getResource[*outgoingRequest](c, p[0]).header.readOnlyView())
	}},
	{"[method]outgoing-request.body", "ii:", func(c *Call, p []uint64) {
		r := getResource[*outgoingRequest](c, p[0])
		if r.body != nil {
			c.putUint8(p[1], 1)
			return
		}
		r.openBody(c)
		c.putHandle(p[1], r.body)
	}},
	{"[resource-drop]outgoing-request", "i:", dropResource},

	{"[method]future-incoming-response.subscribe", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(pollable(getResource[*futureResponse](c, p[0]).ready))
	}},
	{"[method]future-incoming-response.get", "ii:", getResponse},
	{"[resource-drop]future-incoming-response", "i:", dropResource},
}

// setIfValid stores value if it is valid, and returns the result discriminant: 0 for ok or 1 for error.
func setIfValid(to *string, value string, valid bool) uint64 {
	if !valid {
		return 1
	}
	*to = value
	return 0
}

// readOptionalString decodes an option<string> from three flattened arguments. It returns "" for none.
func (c *Call) readOptionalString(p []uint64) string {
	if p[0] == 0 {
		return ""
	}
	return c.readString(p[1], p[2])
}

// urlSchemes lists the cases of the scheme variant, except the final other(string).
var urlSchemes = []string{"http", "https"}

type outgoingRequest struct {
	header                          *headerFields
	method, scheme, authority, path string
	body                            *outgoingBody    // nil until the guest requests the body
	pipe                            *requestBodyPipe // receives the bytes that the guest writes to body

	// WASI 0.3 only.
	content *content
	options *requestOptions // may be nil
}

func (r *outgoingRequest) openBody(c *Call) {
	r.pipe = &requestBodyPipe{capacity: int(c.Limits.Buffer), changed: make(chan struct{})}
	r.body = &outgoingBody{sink: r.pipe}
	r.pipe.body = r.body
}

// requestOptions holds the timeouts of an outbound request. Zero means no timeout.
type requestOptions struct {
	connectTimeout, firstByteTimeout, betweenBytesTimeout time.Duration

	immutable bool // the options belong to a request of WASI 0.3
}

var requestOptionsFunctions = slices.Concat(
	[]hostFunction{
		{"[constructor]request-options", ":i", func(c *Call, p []uint64) { p[0] = c.addResource(&requestOptions{}) }},
		{"[resource-drop]request-options", "i:", dropResource},
	},
	timeoutAccessors("connect-timeout", func(o *requestOptions) *time.Duration { return &o.connectTimeout }),
	timeoutAccessors("first-byte-timeout", func(o *requestOptions) *time.Duration { return &o.firstByteTimeout }),
	timeoutAccessors("between-bytes-timeout", func(o *requestOptions) *time.Duration { return &o.betweenBytesTimeout }),
)

func timeoutAccessors(name string, of func(o *requestOptions) *time.Duration) []hostFunction {
	return []hostFunction{
		{"[method]request-options." + name, "ii:", func(c *Call, p []uint64) {
			d := *of(getResource[*requestOptions](c, p[0]))
			c.putUint8(p[1], 0)
			if d > 0 {
				c.putUint8(p[1], 1)
				c.putUint64(p[1]+8, uint64(d))
			}
		}},
		{"[method]request-options.set-" + name, "iiI:i", func(c *Call, p []uint64) {
			d := of(getResource[*requestOptions](c, p[0]))
			*d = 0
			if p[1] != 0 {
				*d = max(1, durationFromNanos(p[2]))
			}
			p[0] = 0
		}},
	}
}

// handleOutgoingRequest (request, optional options) sends a request and returns a future for the response, or an error.
func handleOutgoingRequest(c *Call, p []uint64) {
	r, o := takeResource[*outgoingRequest](c, p[0]), requestOptions{}
	if p[1] != 0 {
		o = *takeResource[*requestOptions](c, p[2])
	}
	c.databaseFiles.BeforeOutput()
	f, err := c.sendOutgoingRequest(r, o)
	if err != nil {
		c.putUint8(p[3], 1)
		c.putHTTPError(p[3]+8, err)
		return
	}
	c.putUint8(p[3], 0)
	c.putUint32(p[3]+8, c.addResource(f))
}

type futureResponse struct {
	request     *outbound.Sent
	ctx         context.Context // the outbound request's context
	cancel      func(error)     // cancels ctx with a cause
	options     requestOptions
	unsent      *http.Request    // nil once it is sent
	upload      *requestBodyPipe // nil if the request has no body
	body        *asyncBodyReader // see bodyReader
	isBeingRead bool             // the guest has read a part of body
	retrieved   bool
}

func (f *futureResponse) ready() pollEvent { return pollEvent{done: f.request.Done} }

func (f *futureResponse) drop(c *Call) {
	if !f.retrieved {
		c.Await(f.request.Close)
	}
}

// timeoutCauseOr returns the timeout code if the host canceled the request, and err otherwise.
func (f *futureResponse) timeoutCauseOr(err error) error {
	if code, ok := errors.AsType[httpError](context.Cause(f.ctx)); ok {
		return code
	}
	return err
}

// sendOutgoingRequest starts a guest's HTTP request with the timeouts in o. It does not wait for the response.
func (c *Call) sendOutgoingRequest(r *outgoingRequest, o requestOptions) (*futureResponse, error) {
	if r.scheme == "" {
		r.scheme = "https"
	}
	u, err := url.Parse(r.scheme + "://" + r.authority + r.path)
	if err != nil || r.authority == "" {
		return nil, httpError(httpErrURIInvalid)
	}

	ctx, stop := context.WithCancelCause(c.ctx)
	out := &http.Request{
		Method:     r.method,
		URL:        u,
		Header:     r.header.Map(),
		Proto:      "HTTP/1.1",
		ProtoMajor: 1,
		ProtoMinor: 1,
	}
	if r.pipe != nil {
		r.pipe.attachToRequest(out)
	}

	if o.connectTimeout > 0 { // only matters for new connections
		// The timer exists before the hooks run. HTTP/2 can call GotConn without GetConn, and the requests of a called
		// function inherit the hooks and run them concurrently.
		timer := time.AfterFunc(time.Hour, func() { stop(httpError(httpErrConnectTimeout)) })
		timer.Stop()
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
			GetConn: func(string) { timer.Reset(o.connectTimeout) },
			GotConn: func(httptrace.GotConnInfo) { timer.Stop() },
		})
	}

	f := &futureResponse{ctx: ctx, cancel: stop, options: o, unsent: out}
	if out.Body != nil {
		f.upload = r.pipe
	}
	if c.config.Standalone {
		err = c.sendOrQueue(f)
	} else {
		err = c.startRequest(f)
	}
	if err != nil {
		stop(err)
		return nil, c.logOutboundError(err)
	}
	return f, nil
}

// startRequest passes a request to the transport. Its timeouts count from here.
func (c *Call) startRequest(f *futureResponse) error {
	sent, err := c.sendRequest(f.ctx, f.unsent, nil)
	if err != nil {
		return err
	}
	f.request, f.unsent = sent, nil
	if f.upload != nil {
		f.upload.sending = true
	}

	// Until ctx is canceled, its parent refers to it, and that lasts as long as a resident instance.
	closeRequest := sent.Close
	sent.Close = func() {
		closeRequest()
		f.cancel(nil)
	}

	if o := f.options; o.firstByteTimeout > 0 {
		// This timer may start before there is a connection, so it also allows the time for connecting.
		timer := time.AfterFunc(o.connectTimeout+o.firstByteTimeout, func() { f.cancel(httpError(httpErrResponseTimeout)) })
		go func() {
			<-sent.Done
			timer.Stop()
		}()
	}
	return nil
}

// getResponse returns option<result<result<incoming-response, error-code>>>. The outer result is an error if the
// response was already retrieved.
func getResponse(c *Call, p []uint64) {
	c.databaseFiles.AfterInput()
	f, at := getResource[*futureResponse](c, p[0]), p[1]
	c.advanceQueue()
	if !f.ready().isReady() {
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
	resp, err := f.result(c)
	if err != nil {
		c.putUint8(at+16, 1)
		c.putHTTPError(at+24, err)
		return
	}
	c.putUint8(at+16, 0)
	c.putUint32(at+24, c.addResource(resp))
}

// result returns the response once f is ready.
func (f *futureResponse) result(c *Call) (*incomingResponse, error) {
	resp, err := f.request.Result()
	if err != nil {
		defer c.Await(f.request.Close)
		return nil, c.logOutboundError(f.timeoutCauseOr(err))
	}
	if hasNoBody(resp) {
		c.Await(f.request.Close) // the guest has no body to read, and may never drop the response
		resp.Body = http.NoBody
	}
	return &incomingResponse{Response: resp, future: f}, nil
}

func hasNoBody(resp *http.Response) bool {
	return resp.StatusCode == http.StatusNoContent || resp.StatusCode == http.StatusNotModified
}

// bodyReader returns the reader of f's response, which the guest shares with the sendQueue.
func (f *futureResponse) bodyReader(c *Call, resp *http.Response) *asyncBodyReader {
	if f.body != nil {
		return f.body
	}

	in := io.Reader(resp.Body)
	if f.options.betweenBytesTimeout > 0 {
		in = idleTimeoutReader{in, f}
	}
	count := c.config.Outbound.Count
	f.body = c.newBodyReader(in, false, func(n int) error {
		f.isBeingRead = true
		c.sendQueue.noteProgress()
		return count(n)
	})
	f.body.onEOF = f.request.Close // a guest with a garbage collector may never drop the body
	return f.body
}

type incomingResponse struct {
	*http.Response
	future   *futureResponse
	consumed bool
}

func (r *incomingResponse) drop(c *Call) {
	if !r.consumed {
		c.Await(r.future.request.Close)
	}
}

func consumeResponse(c *Call, p []uint64) {
	r := getResource[*incomingResponse](c, p[0])
	if r.consumed {
		c.putUint8(p[1], 1)
		return
	}
	r.consumed = true
	c.putHandle(p[1], r.openBody(c))
}

func (r *incomingResponse) openBody(c *Call) *incomingBody {
	return &incomingBody{
		source:  r.future.bodyReader(c, r.Response),
		close:   r.future.request.Close,
		trailer: func() http.Header { return r.Trailer },
	}
}

// idleTimeoutReader cancels an outbound request if a read exceeds the between-bytes timeout.
type idleTimeoutReader struct {
	io.Reader
	future *futureResponse
}

func (r idleTimeoutReader) Read(p []byte) (int, error) {
	timer := time.AfterFunc(r.future.options.betweenBytesTimeout, func() { r.future.cancel(httpError(httpErrReadTimeout)) })
	defer timer.Stop()
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		err = r.future.timeoutCauseOr(err)
	}
	return n, err
}

// requestBodyPipe carries a request body from the guest to the transport. Its buffer is large until the request is
// sent, so that a guest can write the whole body first.
type requestBodyPipe struct {
	body    *outgoingBody
	sending bool // the transport drains buf, which otherwise counts against the memory budget

	mu       sync.Mutex // guards the fields below
	buf      []byte
	storage  []byte // the array of buf, once the request is being sent
	capacity int
	closeErr error         // returned once buf is drained; io.EOF for a complete body
	changed  chan struct{} // closed and replaced on each change
	trailer  http.Header   // the request's declared trailers, which Read fills at the end of the body
}

// attachToRequest sets the pipe as the body of r.
func (b *requestBodyPipe) attachToRequest(r *http.Request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.capacity = 4 * maxChunkBytes
	r.ContentLength = -1
	if n, err := strconv.ParseInt(r.Header.Get("Content-Length"), 10, 64); err == nil && n >= 0 {
		r.ContentLength = n
	}
	if b.closeErr == io.EOF {
		r.Trailer = b.body.trailer.Clone() // the guest may have views of this map, and a gateway deletes forbidden names
		if len(r.Trailer) == 0 || r.ContentLength >= 0 {
			r.ContentLength = int64(len(b.buf))
		}
	} else {
		b.trailer = declaredTrailers(r.Header)
		r.Trailer = b.trailer
	}
	if len(r.Trailer) > 0 && r.ContentLength < 0 {
		// Otherwise net/http may probe the body in a goroutine, which would fill the trailers while it lists their names.
		r.TransferEncoding = []string{"chunked"}
	}
	if r.ContentLength != 0 {
		r.Body = b
	}
}

// declaredTrailers returns the trailers that h declares, without values, or nil if there are none.
func declaredTrailers(h http.Header) (trailer http.Header) {
	for _, line := range h["Trailer"] {
		for name := range strings.FieldsFuncSeq(line, func(r rune) bool { return r == ',' || r == ' ' || r == '\t' }) {
			if trailer == nil {
				trailer = http.Header{}
			}
			trailer[http.CanonicalHeaderKey(name)] = nil
		}
	}
	return trailer
}

// notifyLocked wakes all waiters. The caller holds mu.
func (b *requestBodyPipe) notifyLocked() {
	close(b.changed)
	b.changed = make(chan struct{})
}

func (b *requestBodyPipe) ready() pollEvent {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.buf) < b.capacity || b.closeErr != nil {
		return pollEvent{}
	}
	return pollEvent{done: b.changed}
}

// state returns the event of the next change, and whether the transport needs more data from the guest.
func (b *requestBodyPipe) state() (changed pollEvent, starved bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return pollEvent{done: b.changed}, len(b.buf) == 0 && b.closeErr == nil
}

func (b *requestBodyPipe) freeBytes() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closeErr != nil { // nobody empties the buffer any more, so let the next write report that
		return b.capacity
	}
	return max(0, b.capacity-len(b.buf))
}

func (b *requestBodyPipe) write(c *Call, p []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closeErr != nil {
		return io.EOF // the transport has stopped reading
	}
	if b.sending {
		b.appendLocked(p)
	} else {
		b.buf = c.Keep(b.buf, p)
	}
	b.notifyLocked()
	c.sendQueue.noteProgress()
	return c.config.Outbound.Count(len(p))
}

// appendLocked reuses the space that Read has drained, so that a long upload leaves no garbage.
func (b *requestBodyPipe) appendLocked(p []byte) {
	if need := len(b.buf) + len(p); need > cap(b.buf) {
		b.storage = slices.Grow(b.storage[:0], need+len(b.buf))
		b.buf = append(b.storage, b.buf...)
	}
	b.buf = append(b.buf, p...)
}

func (b *requestBodyPipe) finish(*Call) { b.closeWithError(io.EOF) }
func (b *requestBodyPipe) abort(*Call) {
	if cause := b.body.failure; cause != nil {
		b.closeWithError(fmt.Errorf("the body of the outbound request failed: %w", cause))
		return
	}
	b.closeWithError(errors.New("the function dropped the body of its outbound request without finishing it"))
}
func (b *requestBodyPipe) Close() error { b.closeWithError(io.ErrClosedPipe); return nil }

func (b *requestBodyPipe) closeWithError(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closeErr == nil {
		b.closeErr = err
		b.notifyLocked()
	}
}

// Read is called by the HTTP transport.
func (b *requestBodyPipe) Read(p []byte) (int, error) {
	for {
		b.mu.Lock()
		if n := copy(p, b.buf); n > 0 {
			b.buf = b.buf[n:]
			b.notifyLocked()
			b.mu.Unlock()
			return n, nil
		}
		end, changed := b.closeErr, b.changed
		if end == io.EOF { // the reader owns the map, so the guest's goroutine cannot fill it
			for name := range b.trailer {
				b.trailer[name] = b.body.trailer[name]
			}
			b.trailer = nil
		}
		b.mu.Unlock()
		if end != nil {
			return 0, end
		}
		<-changed
	}
}
