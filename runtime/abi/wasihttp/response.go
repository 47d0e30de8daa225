package wasihttp

import (
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee/runtime/abi"
)

var outgoingHTTPFunctions = slices.Concat(requestFunctions, []hostFunction{
	{"[constructor]outgoing-response", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(&outgoingResponse{header: takeResource[*headerFields](c, p[0]), status: http.StatusOK})
	}},
	{"[method]outgoing-response.status-code", "i:i", func(c *Call, p []uint64) { p[0] = getResource[*outgoingResponse](c, p[0]).status }},
	{"[method]outgoing-response.set-status-code", "ii:i", func(c *Call, p []uint64) {
		r := getResource[*outgoingResponse](c, p[0])
		p[0] = 1
		if p[1] >= 100 && p[1] <= 999 {
			p[0], r.status = 0, p[1]
		}
	}},
	{"[method]outgoing-response.headers", "i:i", func(c *Call, p []uint64) {
		p[0] = c.addResource(getResource[*outgoingResponse](c, p[0]).header.readOnlyView())
	}},
	{"[method]outgoing-response.body", "ii:", func(c *Call, p []uint64) {
		r := getResource[*outgoingResponse](c, p[0])
		if r.body != nil {
			c.putUint8(p[1], 1)
			return
		}
		r.body = &outgoingBody{}
		r.body.sink = &responseBodySink{call: c, body: r.body}
		c.putHandle(p[1], r.body)
	}},
	{"[resource-drop]outgoing-response", "i:", dropResource},
	{"[static]response-outparam.set", "iiiiIiiii:", setResponse},
	{"[resource-drop]response-outparam", "i:", dropResource},

	{"[method]outgoing-body.write", "ii:", func(c *Call, p []uint64) {
		b := getResource[*outgoingBody](c, p[0])
		if b.streamOpened {
			c.putUint8(p[1], 1)
			return
		}
		b.streamOpened = true
		c.putHandle(p[1], b.sink)
	}},
	{"[static]outgoing-body.finish", "iiii:", func(c *Call, p []uint64) {
		b := takeResource[*outgoingBody](c, p[0])
		b.finished = true
		if p[1] != 0 {
			b.trailer = takeResource[*headerFields](c, p[2]).Map()
		}
		b.sink.finish(c)
		c.putUint8(p[3], 0)
	}},
	{"[resource-drop]outgoing-body", "i:", dropResource},
})

// readOnlyView returns a read-only view of f.
func (f *headerFields) readOnlyView() *headerFields {
	return &headerFields{Fields: f.Fields, immutable: true}
}

type outgoingResponse struct {
	header *headerFields
	status uint64
	body   *outgoingBody // nil until the guest requests the body

	content *content // WASI 0.3 only
}

// outgoingBody is the body of the guest's response or of an outbound request.
type outgoingBody struct {
	sink         bodySink
	streamOpened bool
	wroteBytes   bool  // at least one byte was written
	finished     bool  // finish was called
	dropped      bool  // dropped without calling finish
	failure      error // why a body of WASI 0.3 was dropped
	trailer      http.Header
}

// bodySink is the destination of an outgoing body.
type bodySink interface {
	outputStream
	finish(c *Call)
	abort(c *Call)
}

// isComplete reports whether the body was fully written. An untouched body counts as complete, because the JavaScript
// engine leaves it that way when a handler fails.
func (b *outgoingBody) isComplete() bool {
	if b == nil {
		return true
	}

	untouched := !b.wroteBytes && !b.dropped
	return b.finished || untouched
}

func (b *outgoingBody) drop(c *Call) {
	b.dropped = true
	b.sink.abort(c)
}

// responseBodySink receives a response body. It buffers data written before the response is set.
type responseBodySink struct {
	call     *Call
	body     *outgoingBody
	buffered []byte
}

func (s *responseBodySink) isActiveResponse() bool {
	return s.call.responseSet && s.call.responseBody == s.body
}

func (s *responseBodySink) ready() pollEvent { return pollEvent{} }

func (s *responseBodySink) freeBytes() int {
	if s.isActiveResponse() {
		return 1 << 20
	}
	return int(s.call.Limits.Buffer) - len(s.buffered)
}

func (s *responseBodySink) write(c *Call, b []byte) (err error) {
	s.body.wroteBytes = s.body.wroteBytes || len(b) > 0
	if !s.isActiveResponse() {
		s.buffered = c.Keep(s.buffered, b)
		return nil
	}
	c.Await(func() { err = c.Answer.Write(b) })
	c.Must(err)
	if c.config.Standalone && c.Answer.Lost() { // Engines learn of the disconnect from a host call.
		return io.EOF
	}
	return nil
}

func (s *responseBodySink) finish(c *Call) {
	if s.isActiveResponse() {
		for name, values := range s.body.trailer {
			c.Answer.Trailer().Map()[name] = values
		}
		c.endResponse()
	}
}

func (s *responseBodySink) abort(c *Call) {
	if s.isActiveResponse() {
		c.abortResponse()
	}
}

// setResponse implements response-outparam.set (outparam, result<outgoing-response, error-code>).
func setResponse(c *Call, p []uint64) {
	takeResource[responseOutparam](c, p[0])
	if c.jsClientExchange.responded {
		return
	}
	if p[1] != 0 {
		c.returnError(p[2:])
		return
	}
	c.startResponse(takeResource[*outgoingResponse](c, p[2]))
}

// returnError fails the request with a flattened error-code. Only internal-error has a message, which is optional.
func (c *Call) returnError(p []uint64) {
	var err error = httpError(p[0])
	if p[0] == httpErrInternal && p[1] != 0 {
		err = fmt.Errorf("%w: %.300q", err, c.Read(c.mod, uint32(p[2]), uint32(p[3])))
	}
	c.responseSet, c.handlerError = true, err
}

// startResponse makes r the response to the client's request.
func (c *Call) startResponse(r *outgoingResponse) {
	c.responseSet = true
	c.Must(c.Answer.SetStatus(int(r.status)))
	for name, values := range r.header.Map() {
		c.Answer.Header().Map()[name] = values
	}
	c.responseBody = r.body
	if r.body == nil {
		c.endResponse()
		return
	}
	s, ok := r.body.sink.(*responseBodySink)
	if !ok {
		c.Fail(&abi.GuestError{Kind: abi.Trap, Detail: fmt.Sprintf("invalid response body type %T", r.body.sink)})
	}
	if len(s.buffered) > 0 {
		early := s.buffered
		s.buffered = nil
		_ = s.write(c, early) // If the client has left, the guest's next write says so.
	}
	switch {
	case r.body.finished:
		s.finish(c)
	case r.body.dropped:
		s.abort(c)
	}
}
