package httpwasm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// The kinds of bodies.
const (
	bodyKindRequest = iota
	bodyKindResponse
)

// Flags in the result of read_body. Only a guest that outlives its client gets failedFlag.
const (
	eofFlag    = 1 << 32
	failedFlag = 1 << 33
)

// readBody reads the next available part of a body. It returns eof<<32 | length.
func (c *Call) readBody(mod api.Module, s []uint64) {
	c.requireRequest("read_body")
	kind, ptr, limit := uint32(s[0]), uint32(s[1]), uint32(s[2])
	if limit == 0 {
		c.Trap("read_body was called with a limit of 0 bytes")
	}
	buf := c.Room(mod, ptr, limit)
	switch kind {
	case bodyKindRequest:
		s[0] = c.readRequestBody(buf)
	case bodyKindResponse:
		if c.features&featureBufferResponse == 0 {
			c.Trap("can't read the response body without the feature buffer-response")
		}
		n := copy(buf, c.Answer.Body()[min(c.responseReadOffset, len(c.Answer.Body())):])
		c.responseReadOffset += n
		s[0] = uint64(n)
		if c.responseReadOffset >= len(c.Answer.Body()) {
			s[0] |= eofFlag
		}
	default:
		c.Trap("body kind %d is unknown; use 0 or 1", kind)
	}
	c.Pay(int(uint32(s[0])))
}

func (c *Call) readRequestBody(buf []byte) uint64 {
	if c.Phase == abi.Responding {
		c.Trap("can't read the request body after the next handler has run")
	}
	if c.Request.Body == nil {
		return eofFlag
	}
	for {
		var n int
		var err error
		c.Await(func() {
			if c.Answer.Waits() { // the client may wait for this output before sending more
				c.Must(c.Answer.Flush())
			}
			n, err = c.Request.Body.Read(buf[:min(len(buf), abi.MaxAwaitedRead)])
		})
		if c.features&featureBufferRequest != 0 {
			if int64(len(c.bufferedRequestBody)+n) > c.Limits.Buffer {
				c.Fail(&abi.GuestError{Kind: abi.Trap, Detail: fmt.Sprintf("the request body exceeds the limit of %d bytes that applies while request buffering is on", c.Limits.Buffer)})
			}
			c.bufferedRequestBody = c.Keep(c.bufferedRequestBody, buf[:n])
		}
		c.requestBytesRead += int64(n)
		switch {
		case errors.Is(err, io.EOF), n > 0 && c.requestBytesRead == c.Request.ContentLength:
			return eofFlag | uint64(n)
		case err != nil && c.Answer.Client != nil:
			c.Answer.Client.Disconnect(fmt.Errorf("read the request: %w", err))
			return failedFlag | uint64(n)
		case err != nil:
			c.Fail(fmt.Errorf("read the request: %w", err))
		case n > 0:
			return uint64(n)
		}
	}
}

// writeBody appends to a body. The first call in handle_response replaces the next handler's output. An empty write to
// the response flushes it.
func (c *Call) writeBody(mod api.Module, s []uint64) {
	kind, p := uint32(s[0]), c.Read(mod, uint32(s[1]), uint32(s[2]))
	switch kind {
	case bodyKindRequest:
		c.requireMutableRequest("write_body")
		c.requestBodyReplaced = true
		if int64(len(c.replacementBody)+len(p)) > c.Limits.Buffer {
			c.Fail(&abi.GuestError{Kind: abi.Trap, Detail: fmt.Sprintf("request body exceeds %d bytes", c.Limits.Buffer)})
		}
		c.replacementBody = c.Keep(c.replacementBody, p)
	case bodyKindResponse:
		c.requireMutableResponse("write_body")
		if c.Phase == abi.Responding && !c.responseBodyReplaced {
			c.responseBodyReplaced = true
			c.Answer.ResetBody()
		}
		c.Await(func() {
			if len(p) == 0 {
				c.Must(c.Answer.Flush())
			} else {
				c.Must(c.Answer.Write(p))
			}
		})
	default:
		c.Trap("body kind %d is unknown; use 0 or 1", kind)
	}
}

// setBodyForNextHandler sets the request body for the next handler. It is the guest's replacement if there is one, and
// otherwise any buffered data followed by the unread remainder.
func (c *Call) setBodyForNextHandler(r *http.Request) {
	switch {
	case c.requestBodyReplaced:
		r.Body = io.NopCloser(bytes.NewReader(c.replacementBody))
		r.ContentLength = int64(len(c.replacementBody))
		if c.headerCopied {
			r.Header.Del("Content-Length")
		} else if r.Header.Get("Content-Length") != "" {
			r.Header = r.Header.Clone()
			r.Header.Del("Content-Length")
		}
	case len(c.bufferedRequestBody) > 0:
		r.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(c.bufferedRequestBody), c.Request.Body), c.Request.Body}
	}
}
