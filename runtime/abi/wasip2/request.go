package wasip2

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
)

var requestFunctions = []function{
	{"[constructor]outgoing-request", "i:i", func(c *Call, p []uint64) {
		p[0] = c.put(&outgoingRequest{header: take[*fields](c, p[0]), method: http.MethodGet})
	}},
	{"[method]outgoing-request.method", "ii:", func(c *Call, p []uint64) { c.putMethod(p[1], get[*outgoingRequest](c, p[0]).method) }},
	{"[method]outgoing-request.set-method", "iiii:i", func(c *Call, p []uint64) {
		r, method := get[*outgoingRequest](c, p[0]), ""
		if p[1] < uint64(len(methods)) {
			method = methods[p[1]]
		} else {
			method = c.text(p[2], p[3])
		}
		p[0] = set(&r.method, method, abi.Token(method))
	}},
	{"[method]outgoing-request.path-with-query", "ii:", func(c *Call, p []uint64) { c.putOption(p[1], get[*outgoingRequest](c, p[0]).path) }},
	{"[method]outgoing-request.set-path-with-query", "iiii:i", func(c *Call, p []uint64) {
		r, path := get[*outgoingRequest](c, p[0]), c.option(p[1:])
		_, err := url.Parse("http://host" + path)
		p[0] = set(&r.path, path, err == nil && (path == "" || path[0] == '/' || path[0] == '?'))
	}},
	{"[method]outgoing-request.scheme", "ii:", func(c *Call, p []uint64) {
		r := get[*outgoingRequest](c, p[0])
		c.put8(p[1], 0)
		if i := slices.Index(schemes, r.scheme); r.scheme != "" {
			c.put8(p[1], 1)
			if i < 0 {
				i = len(schemes)
				putList(c, p[1]+8, r.scheme)
			}
			c.put8(p[1]+4, byte(i))
		}
	}},
	{"[method]outgoing-request.set-scheme", "iiiii:i", func(c *Call, p []uint64) {
		r, scheme := get[*outgoingRequest](c, p[0]), ""
		switch {
		case p[1] == 0:
		case p[2] < uint64(len(schemes)):
			scheme = schemes[p[2]]
		default:
			scheme = c.text(p[3], p[4])
		}
		p[0] = set(&r.scheme, scheme, scheme == "" || abi.Token(scheme))
	}},
	{"[method]outgoing-request.authority", "ii:", func(c *Call, p []uint64) { c.putOption(p[1], get[*outgoingRequest](c, p[0]).authority) }},
	{"[method]outgoing-request.set-authority", "iiii:i", func(c *Call, p []uint64) {
		r, authority := get[*outgoingRequest](c, p[0]), c.option(p[1:])
		u, err := url.Parse("http://" + authority)
		p[0] = set(&r.authority, authority, err == nil && u.Host == authority)
	}},
	{"[method]outgoing-request.headers", "i:i", func(c *Call, p []uint64) { p[0] = c.put(get[*outgoingRequest](c, p[0]).header.view()) }},
	{"[method]outgoing-request.body", "ii:", func(c *Call, p []uint64) {
		r := get[*outgoingRequest](c, p[0])
		if r.body != nil {
			c.put8(p[1], 1)
			return
		}
		r.pipe = &pipe{most: int(c.Limits.Buffer), changed: make(chan struct{})}
		r.body = &outgoingBody{sink: r.pipe}
		r.pipe.body = r.body
		c.putHandle(p[1], r.body)
	}},
	{"[resource-drop]outgoing-request", "i:", drop},

	{"[method]future-incoming-response.subscribe", "i:i", func(c *Call, p []uint64) {
		done := get[*futureResponse](c, p[0]).sent.Done
		p[0] = c.put(pollable(func() event { return event{done: done} }))
	}},
	{"[method]future-incoming-response.get", "ii:", getResponse},
	{"[resource-drop]future-incoming-response", "i:", drop},
}

// set stores value if it is valid, and returns the result discriminant: 0 for ok or 1 for error.
func set(to *string, value string, valid bool) uint64 {
	if !valid {
		return 1
	}
	*to = value
	return 0
}

// option decodes an option<string> from three flattened arguments. It returns "" for none.
func (c *Call) option(p []uint64) string {
	if p[0] == 0 {
		return ""
	}
	return c.text(p[1], p[2])
}

// schemes lists the cases of the scheme variant, except the final other(string).
var schemes = []string{"http", "https"}

type outgoingRequest struct {
	header                          *fields
	method, scheme, authority, path string
	body                            *outgoingBody // nil until the guest requests the body
	pipe                            *pipe         // the sink of body
}

// options are the timeouts of a request; 0 = none.
type options struct{ connect, firstByte, betweenBytes time.Duration }

var optionsFunctions = slices.Concat(
	[]function{
		{"[constructor]request-options", ":i", func(c *Call, p []uint64) { p[0] = c.put(&options{}) }},
		{"[resource-drop]request-options", "i:", drop},
	},
	timeout("connect-timeout", func(o *options) *time.Duration { return &o.connect }),
	timeout("first-byte-timeout", func(o *options) *time.Duration { return &o.firstByte }),
	timeout("between-bytes-timeout", func(o *options) *time.Duration { return &o.betweenBytes }),
)

func timeout(name string, of func(o *options) *time.Duration) []function {
	return []function{
		{"[method]request-options." + name, "ii:", func(c *Call, p []uint64) {
			d := *of(get[*options](c, p[0]))
			if c.put8(p[1], 0); d > 0 {
				c.put8(p[1], 1)
				c.put64(p[1]+8, uint64(d))
			}
		}},
		{"[method]request-options.set-" + name, "iiI:i", func(c *Call, p []uint64) {
			d := of(get[*options](c, p[0]))
			if *d = 0; p[1] != 0 {
				*d = max(1, duration(p[2]))
			}
			p[0] = 0
		}},
	}
}

// handle (request, optional options) sends a request and returns a future for the response, or an error.
func handle(c *Call, p []uint64) {
	r, o := take[*outgoingRequest](c, p[0]), options{}
	if p[1] != 0 {
		o = *take[*options](c, p[2])
	}
	f, err := c.send(r, o)
	if err != nil {
		c.put8(p[3], 1)
		c.putError(p[3]+8, err)
		return
	}
	c.put8(p[3], 0)
	c.put32(p[3]+8, c.put(f))
}

type futureResponse struct {
	sent *outbound.Sent
	ctx  context.Context // the outbound request's context
	stop func(error)     // cancels ctx with a cause
	idle time.Duration   // idle timeout for the response body, or 0 for none
	told bool
}

func (f *futureResponse) drop(c *Call) {
	if !f.told {
		c.Await(f.sent.Close)
	}
}

// reason returns the timeout code if the host canceled the request, and err otherwise.
func (f *futureResponse) reason(err error) error {
	var told httpError
	if errors.As(context.Cause(f.ctx), &told) {
		return told
	}
	return err
}

func (c *Call) send(r *outgoingRequest, o options) (*futureResponse, error) {
	if r.scheme == "" {
		r.scheme = "https"
	}
	u, err := url.Parse(r.scheme + "://" + r.authority + r.path)
	if err != nil || r.authority == "" {
		return nil, httpError(codeURIInvalid)
	}
	ctx, stop := context.WithCancelCause(c.ctx)
	out := (&http.Request{Method: r.method, URL: u, Header: r.header.Map(), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1})
	if r.pipe != nil {
		r.pipe.attach(out)
	}
	if o.connect > 0 { // only matters for new connections
		timer := (*time.Timer)(nil)
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
			GetConn: func(string) { timer = time.AfterFunc(o.connect, func() { stop(httpError(codeConnectTimeout)) }) },
			GotConn: func(httptrace.GotConnInfo) { timer.Stop() },
		})
	}
	sent, err := c.config.Outbound.Send(ctx, out)
	if err != nil {
		stop(err)
		return nil, c.logOutboundError(err)
	}
	if o.firstByte > 0 {
		timer := time.AfterFunc(o.connect+o.firstByte, func() { stop(httpError(codeResponseTimeout)) })
		go func() {
			<-sent.Done
			timer.Stop()
		}()
	}
	return &futureResponse{sent: sent, ctx: ctx, stop: stop, idle: o.betweenBytes}, nil
}

// getResponse returns option<result<result<incoming-response, error-code>>>. The outer result is an error if the
// response was already retrieved.
func getResponse(c *Call, p []uint64) {
	f, at := get[*futureResponse](c, p[0]), p[1]
	if !(event{done: f.sent.Done}).isReady() {
		c.put8(at, 0)
		return
	}
	c.put8(at, 1)
	if f.told {
		c.put8(at+8, 1)
		return
	}
	f.told = true
	c.put8(at+8, 0)
	resp, err := f.sent.Result()
	if err != nil {
		c.put8(at+16, 1)
		c.putError(at+24, c.logOutboundError(f.reason(err)))
		c.Await(f.sent.Close)
		return
	}
	if resp.StatusCode == http.StatusNoContent || resp.StatusCode == http.StatusNotModified {
		c.Await(f.sent.Close) // the guest has no body to read, and may never drop the response
		resp.Body = http.NoBody
	}
	c.put8(at+16, 0)
	c.put32(at+24, c.put(&incomingResponse{Response: resp, future: f}))
}

type incomingResponse struct {
	*http.Response
	future   *futureResponse
	consumed bool
}

func (r *incomingResponse) drop(c *Call) {
	if !r.consumed {
		c.Await(r.future.sent.Close)
	}
}

func consumeResponse(c *Call, p []uint64) {
	r := get[*incomingResponse](c, p[0])
	if r.consumed {
		c.put8(p[1], 1)
		return
	}
	r.consumed = true
	in := io.Reader(r.Body)
	if r.future.idle > 0 {
		in = idleTimeoutReader{in, r.future}
	}
	s := c.body(in, false, c.config.Outbound.Count)
	s.ended = r.future.sent.Close // a guest with a garbage collector may never drop the body
	c.putHandle(p[1], &incomingBody{
		source: s, close: r.future.sent.Close,
		trailer: func() http.Header { return r.Trailer },
	})
}

// idleTimeoutReader cancels an outbound request if a read exceeds the between-bytes timeout.
type idleTimeoutReader struct {
	io.Reader
	future *futureResponse
}

func (r idleTimeoutReader) Read(p []byte) (int, error) {
	timer := time.AfterFunc(r.future.idle, func() { r.future.stop(httpError(codeReadTimeout)) })
	defer timer.Stop()
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		err = r.future.reason(err)
	}
	return n, err
}

// pipe carries a request body from the guest to the transport. Its buffer is large until the request is sent, so that a
// guest can write the whole body first.
type pipe struct {
	body *outgoingBody

	mu      sync.Mutex // guards the fields below
	buf     []byte
	most    int
	sending bool
	end     error         // returned once buf is drained; io.EOF for a complete body
	changed chan struct{} // closed and replaced on each change
}

// attach sets the pipe as the body of r.
func (b *pipe) attach(r *http.Request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.most, b.sending = 4*chunk, true
	r.ContentLength = -1
	if n, err := strconv.ParseInt(r.Header.Get("Content-Length"), 10, 64); err == nil && n >= 0 {
		r.ContentLength = n
	}
	r.Trailer = b.body.trailer
	if b.end == io.EOF {
		r.ContentLength = int64(len(b.buf))
	} else if names := r.Header["Trailer"]; len(names) > 0 { // trailer values are set when the body finishes
		r.Trailer = http.Header{}
		for _, name := range names {
			r.Trailer[http.CanonicalHeaderKey(name)] = nil
		}
		b.body.trailer = r.Trailer
	}
	if r.ContentLength != 0 {
		r.Body = b
	}
}

// notifyLocked wakes all waiters. The caller holds mu.
func (b *pipe) notifyLocked() {
	close(b.changed)
	b.changed = make(chan struct{})
}

func (b *pipe) ready() event {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.buf) < b.most || b.end != nil {
		return event{}
	}
	return event{done: b.changed}
}

func (b *pipe) room() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(0, b.most-len(b.buf))
}

func (b *pipe) write(c *Call, p []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.end != nil {
		return io.EOF // the transport has stopped reading
	}
	if b.sending {
		b.buf = append(b.buf, p...)
	} else {
		b.buf = c.Keep(b.buf, p)
	}
	b.notifyLocked()
	return c.config.Outbound.Count(len(p))
}

func (b *pipe) finish(*Call) { b.stop(io.EOF) }
func (b *pipe) abort()       { b.stop(errors.New("the function dropped the body of its request")) }
func (b *pipe) Close() error { b.stop(io.ErrClosedPipe); return nil }

func (b *pipe) stop(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.end == nil {
		b.end = err
		b.notifyLocked()
	}
}

// Read is called by the HTTP transport.
func (b *pipe) Read(p []byte) (int, error) {
	for {
		b.mu.Lock()
		if n := copy(p, b.buf); n > 0 {
			b.buf = b.buf[n:]
			b.notifyLocked()
			b.mu.Unlock()
			return n, nil
		}
		end, changed := b.end, b.changed
		b.mu.Unlock()
		if end != nil {
			return 0, end
		}
		<-changed
	}
}
