package wasihttp

import (
	"maps"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/abi"
)

// wasi3HTTPFunctions implements wasi:http/types 0.3. Its requests and responses serve both directions. They are the
// outgoing ones of 0.2, with a content.
var wasi3HTTPFunctions = slices.Concat(
	inherit(httpFunctions, "[constructor]", "fields", "request-options"),
	inherit(httpFunctions, "[resource-drop]", "fields", "request-options", "request", "response"),
	inherit(httpFunctions, "[static]fields.", "from-list"),
	inherit(httpFunctions, "[method]fields.", "get", "has", "set", "append", "delete", "clone"),
	inherit(httpFunctions, "[method]request.", "get-method", "set-method", "get-path-with-query", "set-path-with-query",
		"get-scheme", "set-scheme", "get-authority", "set-authority", "get-headers"),
	inherit(httpFunctions, "[method]response.", "get-status-code", "set-status-code", "get-headers"),
	wasi3TimeoutAccessors("connect-timeout"),
	wasi3TimeoutAccessors("first-byte-timeout"),
	wasi3TimeoutAccessors("between-bytes-timeout"),
	[]hostFunction{
		{"[method]fields.copy-all", "ii:", listFields},
		{"[method]fields.get-and-delete", "iiii:", getAndDeleteField},
		{"[static]request.new", "iiiiiii:", newRequest},
		{"[static]response.new", "iiiii:", newResponse},
		{"[static]request.consume-body", "iii:", func(c *Call, p []uint64) { c.takeRequest(p[0]).content.consume(c, p[1], p[2]) }},
		{"[static]response.consume-body", "iii:", func(c *Call, p []uint64) { c.takeResponse(p[0]).content.consume(c, p[1], p[2]) }},
		{"[method]request.get-options", "ii:", func(c *Call, p []uint64) {
			c.putUint8(p[1], 0)
			if options := getResource[*outgoingRequest](c, p[0]).options; options != nil {
				c.putUint8(p[1], 1)
				c.putUint32(p[1]+4, c.addResource(options))
			}
		}},
		{"[method]request-options.clone", "i:i", func(c *Call, p []uint64) {
			options := *getResource[*requestOptions](c, p[0])
			options.immutable = false
			p[0] = c.addResource(&options)
		}},
	},
)

// wasi3TimeoutAccessors adapts the accessors of 0.2, whose setter has no error code.
func wasi3TimeoutAccessors(name string) []hostFunction {
	const errImmutable = 1
	old := inherit(requestOptionsFunctions, "[method]request-options.", "get-"+name, "set-"+name)
	get, set := old[0], old[1]

	return []hostFunction{get, {set.name, "iiIi:", func(c *Call, p []uint64) {
		if getResource[*requestOptions](c, p[0]).immutable {
			c.putResourceError(p[3], errImmutable)
			return
		}
		set.run(c, p)
		c.putUint8(p[3], 0)
	}}}
}

func getAndDeleteField(c *Call, p []uint64) {
	f, name := getResource[*headerFields](c, p[0]), c.readString(p[1], p[2])
	c.modifyHeaders(f, name, nil, p[3], 4, func() error {
		c.putStrings(p[3]+4, f.Values(name))
		f.Remove(name)
		return nil
	})
}

// newRequest implements request.new(headers, optional stream, trailers, optional options).
func newRequest(c *Call, p []uint64) {
	r := &outgoingRequest{header: takeResource[*headerFields](c, p[0]), method: http.MethodGet, content: c.takeContent(p[1:])}
	if p[4] != 0 {
		r.options = takeResource[*requestOptions](c, p[5])
		r.options.immutable = true
	}
	c.putUint32(p[6], c.addResource(r))
	c.putUint32(p[6]+4, c.addReader(futureReader, &r.content.sent))
}

// newResponse implements response.new(headers, optional stream, trailers).
func newResponse(c *Call, p []uint64) {
	r := &outgoingResponse{header: takeResource[*headerFields](c, p[0]), status: http.StatusOK, content: c.takeContent(p[1:])}
	c.putUint32(p[4], c.addResource(r))
	c.putUint32(p[4]+4, c.addReader(futureReader, &r.content.sent))
}

func (r *outgoingRequest) drop(c *Call)  { r.content.discard(c) }
func (r *outgoingResponse) drop(c *Call) { r.content.discard(c) }

func (c *Call) takeRequest(handle uint64) *outgoingRequest {
	r := takeResource[*outgoingRequest](c, handle)
	if r.content == nil {
		c.Trap("handle %d is a request of WASI 0.2, expected one of 0.3", handle)
	}
	return r
}

func (c *Call) takeResponse(handle uint64) *outgoingResponse {
	r := takeResource[*outgoingResponse](c, handle)
	if r.content == nil {
		c.Trap("handle %d is a response of WASI 0.2, expected one of 0.3", handle)
	}
	return r
}

// clientRequest returns the argument of the handler.
func (c *Call) clientRequest() *outgoingRequest {
	r := &outgoingRequest{
		header:    c.immutableFields(requestHeader(c.Request)),
		content:   c.incomingContent(c.clientBody()),
		method:    c.Request.Method,
		scheme:    "http",
		authority: c.Request.Host,
		path:      origin.RequestTarget(c.Request.URL),
	}
	if isSecure(c.Request) {
		r.scheme = "https"
	}
	return r
}

// returnFromTask implements task.return for result<response, error-code>.
func returnFromTask(c *Call, p []uint64) {
	switch {
	case c.Phase == abi.Starting || c.responseSet:
		c.Trap("task.return was called, but no request awaits a response")
	case p[0] == 0:
		c.returnResponse(p[1])
	default:
		c.returnError(p[1:])
	}
}

func (c *Call) returnResponse(handle uint64) {
	r := c.takeResponse(handle)
	r.body = &outgoingBody{wroteBytes: true} // Even an empty body is incomplete until its trailers are known.
	r.body.sink = &responseBodySink{call: c, body: r.body}

	c.startResponse(r)
	r.content.transmit(c, r.body, r.content.sent.settle)
	c.advanceJobs()
}

// finishTask sends the rest of the response after the handler has exited. It may have returned the body of another message.
func (c *Call) finishTask() error {
	if !c.responseSet {
		return &abi.GuestError{Kind: abi.NoResponse, Detail: "the handler exited without returning a response"}
	}

	if !c.advanceUntil(func(c *Call) (bool, []pollEvent) { return c.responseEnded(), nil }) {
		return &abi.GuestError{Kind: abi.BadResponse, Detail: "the handler exited without closing the response body and writing its trailers"}
	}
	return c.bodyError
}

// responseEnded reports whether the response is complete or has failed.
func (c *Call) responseEnded() bool {
	b := c.responseBody
	return c.responseSet && (b == nil || b.finished || b.dropped)
}

// sendRequest starts client.send(request).
func sendRequest(c *Call, p []uint64) operation {
	r, result := c.takeRequest(p[0]), p[1]
	f, err := c.transmitRequest(r)
	if err != nil {
		return returnWhen(alwaysReady, func() { c.putHTTPResult(result, err) })
	}

	op := returnWhen(f.ready, func() {
		c.databaseFiles.AfterInput()
		in, err := f.result(c)
		c.putHTTPResult(result, err)
		if err == nil {
			c.putUint32(result+8, c.addResource(c.receivedResponse(in)))
		}
	})
	op.cancel = func() {
		r.body.drop(c)
		f.drop(c)
	}
	return op
}

// transmitRequest starts to send a request and its content.
func (c *Call) transmitRequest(r *outgoingRequest) (*futureResponse, error) {
	var upload outcome
	r.openBody(c)
	r.content.transmit(c, r.body, upload.settle)
	c.advanceJobs() // A body that is already complete gets a Content-Length.

	expectsTrailers := r.header.Values("Trailer") != nil
	if r.content.data == nil && !upload.settled && !expectsTrailers {
		r.pipe = nil
	}
	var options requestOptions
	if r.options != nil {
		options = *r.options
	}
	fail := func(err error) {
		r.body.drop(c)
		r.content.sent.settle(err)
	}

	c.databaseFiles.BeforeOutput()
	f, err := c.sendOutgoingRequest(r, options)
	if err != nil {
		fail(err)
		return nil, err
	}

	// The upload only fills a buffer. It takes a response to show that the request has left.
	c.whenReady(f.ready, func() {
		if _, err := f.request.Result(); err != nil {
			fail(f.timeoutCauseOr(err))
			return
		}
		c.whenReady(upload.ready, func() { r.content.sent.settle(upload.err) })
	})
	return f, nil
}

func (c *Call) receivedResponse(in *incomingResponse) *outgoingResponse {
	// SDKs copy all headers when they forward a response, which would fail for those that a guest cannot set.
	header := maps.Clone(in.Header)
	maps.DeleteFunc(header, func(name string, _ []string) bool { return isConnectionHeader(name) })

	return &outgoingResponse{
		header:  c.immutableFields(header),
		status:  uint64(in.StatusCode),
		content: c.incomingContent(in.openBody(c)),
	}
}
