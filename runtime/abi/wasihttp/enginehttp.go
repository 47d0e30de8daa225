package wasihttp

import (
	"bytes"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// JavaScript programs exchange HTTP messages through the host operations in this file and in enginefetch.go. The
// engine's own use of wasi:http cannot report a failed body, cancel a request or release a response. The other side is
// runtime/lang/js/runtime/host-transport.ts.

// clientExchangeHandle is the handle of the client's request and its response. Other handles refer to a *jsFetch.
const clientExchangeHandle = 0

// jsClientExchange tracks a JavaScript program's reading of the client's request and its response to it.
type jsClientExchange struct {
	requestBody        *asyncBodyReader // the request body, once the program has asked for it
	responded          bool             // the response was set by http.respond, so the one that the engine sets is a placeholder
	flushHeadersOnWait bool             // the headers are to be sent as soon as the program waits
	flushAt            time.Time        // see enginerelay.go
}

// requestBodyLength implements http.length(). It returns null if the length of the request body is unknown.
func requestBodyLength(c *Call, _ *hostcall.Call) (any, error) {
	if n := c.Request.ContentLength; n >= 0 {
		return int(n), nil
	}
	return nil, nil
}

// respond implements http.respond(status, headers, body). If body is null, http.write and http.end follow.
func respond(c *Call, call *hostcall.Call) (any, error) {
	var body []byte
	if call.Has(2) {
		body = call.Bytes(2)
	}
	c.beginResponse(call.Int(0), call.String(1), body, !call.Has(2))
	return nil, nil
}

// respondText implements http.respondText(message), a cheaper form of http.respond. The message consists of a line with
// the status, the header lines, an empty line and the body.
func respondText(c *Call, call *hostcall.Call) (any, error) {
	head, body, _ := bytes.Cut(call.Bytes(0), []byte("\n\n"))
	line, headers, _ := strings.Cut(string(head), "\n")
	status, _ := strconv.Atoi(line) // 0 is rejected as a status
	c.beginResponse(status, headers, body, false)
	return nil, nil
}

func (c *Call) beginResponse(status int, headers string, body []byte, streams bool) {
	if c.Phase == abi.Starting { // a warm-up request has no client
		return
	}
	if c.responseSet {
		c.Trap("the handler sent more than one response")
	}
	c.Must(c.Answer.SetStatus(status))
	header := c.Answer.Header()
	c.Must(c.addHeaders(header, headers))
	c.responseSet, c.jsClientExchange.responded = true, true
	if streams {
		c.responseBody = &outgoingBody{wroteBytes: true}
		// The client of an event stream waits for the headers, however late the first event is.
		c.jsClientExchange.flushHeadersOnWait = header.Values("Content-Length") == nil && header.Values("Content-Encoding") == nil
	} else if len(body) > 0 {
		header.Map()["Content-Length"] = []string{strconv.Itoa(len(body))}
		c.writeResponse(body)
	}
}

func (c *Call) writeResponse(b []byte) {
	header := c.Answer.Header().Map()
	coding := header["Content-Encoding"]
	startsEncodedBody := len(coding) == 1 && c.Answer.Bytes() == 0 && c.Answer.Status() != http.StatusPartialContent
	if startsEncodedBody && hostcall.LacksCoding(coding[0], b, header.Get("Content-Length") == strconv.Itoa(len(b))) {
		header.Del("Content-Encoding") // the gateway compresses responses itself
	}

	var err error
	c.Await(func() { err = c.Answer.Write(b) })
	c.Must(err)
}

// writeBody implements http.write(handle, bytes). It returns false if the receiver has stopped reading.
func writeBody(c *Call, call *hostcall.Call) (any, error) {
	if call.Int(0) != clientExchangeHandle {
		return c.fetchByHandle(call).write(c, call.Bytes(1))
	}
	if c.responseBody.isComplete() {
		return c.Phase == abi.Starting, nil
	}
	c.writeResponse(call.Bytes(1))
	return !c.Answer.Left(), nil
}

// endBody implements http.end(handle), which completes an outgoing body.
func endBody(c *Call, call *hostcall.Call) (any, error) {
	if call.Int(0) != clientExchangeHandle {
		c.fetchByHandle(call).upload.finish(c)
	} else if c.responseBody != nil {
		c.responseBody.finished = true
	}
	return nil, nil
}

// abortResponse implements http.abort(reason). It ends the request, so that the client sees an incomplete response.
func abortResponse(c *Call, call *hostcall.Call) (any, error) {
	c.Trap("the response body failed: %.300s", call.String(0))
	return nil, nil
}

// incomingBodyReader returns the body that arrives on the exchange whose handle is the first argument.
func (c *Call) incomingBodyReader(call *hostcall.Call) *asyncBodyReader {
	if call.Int(0) == clientExchangeHandle {
		return c.requestBody()
	}
	f := c.fetchByHandle(call)
	if f.body == nil {
		c.Trap("cannot read the response body: the response has not arrived yet")
	}
	return f.body
}

func (c *Call) requestBody() *asyncBodyReader {
	if c.jsClientExchange.requestBody == nil {
		c.jsClientExchange.requestBody = c.newClientReader()
		c.jsClientExchange.requestBody.unreadBytes = c.Request.ContentLength
	}
	return c.jsClientExchange.requestBody
}

// smallBodyReadTimeout is how long http.text blocks the program. A small body usually arrives together with its headers.
const smallBodyReadTimeout = time.Millisecond

// readSmallRequestBody implements http.text(), a shortcut for small bodies.
func readSmallRequestBody(c *Call, _ *hostcall.Call) (any, error) {
	body, err := c.readSmallText(c.requestBody(), c.Request.ContentLength)
	if text, ok := body.(string); ok {
		body = strings.TrimPrefix(text, "\ufeff")
	}
	return body, err
}

// readSmallText returns a whole body as a string if one read yields it. Otherwise it consumes nothing and returns nil.
func (c *Call) readSmallText(s *asyncBodyReader, length int64) (any, error) {
	if length <= 0 || length > maxChunkBytes {
		return nil, nil
	}
	s.nextReadSize = int(length)
	if !c.waitReadable(s, time.Now().Add(smallBodyReadTimeout)) || len(s.buf) != int(length) {
		return nil, nil
	}
	b, err := s.read(c, maxChunkBytes)
	return string(b), err
}

// waitReadable waits until a body has data to read or the deadline passes. Unlike waitUntilReady, it does not flush the
// response, after which an HTTP/1 server may discard the request body.
func (c *Call) waitReadable(s *asyncBodyReader, deadline time.Time) bool {
	if e := s.ready(); !e.isReady() {
		c.awaitRead(e, deadline)
	}
	return s.ready().isReady()
}

func (c *Call) awaitRead(e pollEvent, deadline time.Time) {
	c.Await(func() {
		select {
		case <-e.done:
		case <-time.After(time.Until(deadline)):
		}
	})
}

// bodyReadable implements the event http.readable(handle).
func bodyReadable(c *Call, call *hostcall.Call) (any, error) {
	return c.relayUntilEnd(c.incomingBodyReader(call)), nil
}

func hostEventOf(p pollable) hostcall.Event {
	return func() <-chan struct{} {
		if e := p(); !e.isReady() {
			return e.done
		}
		return nil
	}
}

// readBody implements http.read(handle, relay, toEnd). It returns the next chunk, null at the end, or false if the program
// has to wait. With relay, the chunk goes to the client without entering the guest's memory, and the result is false.
// With toEnd, the program collects the whole body, and accepts larger chunks.
func readBody(c *Call, call *hostcall.Call) (any, error) {
	s := c.incomingBodyReader(call)
	s.relays = call.Bool(1)
	s.readsToEnd = call.Bool(2)
	if !s.ready().isReady() {
		return false, nil
	}
	b, err := s.read(c, maxBulkBytes)
	switch {
	case err == io.EOF:
		return nil, nil
	case err != nil:
		return nil, hostcall.NetworkError(err)
	case !s.relays:
		return b, nil
	case c.responseBody.isComplete() || c.Answer.Left():
		return nil, nil
	}
	c.relayChunk(s, b)
	return false, nil
}
