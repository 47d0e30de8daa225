package cgi

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/runtime/abi"
)

const readBytes = 32 << 10

// NeedsLength reports whether the request has a body of unknown length, which a program would take for empty.
func (c *Call) NeedsLength() bool { return c.Request.ContentLength < 0 && c.Request.Body != nil }

// MeasureBody buffers the request's body, so that Env can state its length (RFC 3875, section 4.2). If the body exceeds
// Limits.Buffer, it responds with 411 instead. The program may run only if the result is true.
func (c *Call) MeasureBody() (measured bool, _ error) {
	var body []byte
	part := make([]byte, readBytes)
	for atEnd := false; !atEnd; {
		var n int
		var err error
		c.Await(func() { n, err = c.Request.Body.Read(part) })
		atEnd = errors.Is(err, io.EOF)
		if err != nil && !atEnd {
			return false, c.noted(fmt.Errorf("read the request: %w", err))
		}
		if int64(len(body)+n) > c.Limits.Buffer {
			return false, c.noted(c.requireLength())
		}

		body, err = abi.AppendBuffered(body, part[:n], c.Take)
		if err != nil {
			return false, c.noted(err)
		}
	}

	c.Request.Body, c.Request.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return true, nil
}

func (c *Call) requireLength() error {
	if err := c.Answer.SetStatus(http.StatusLengthRequired); err != nil {
		return err
	}
	return c.Answer.Write(fmt.Appendf(nil, "a request body of more than %d KiB needs the header Content-Length\n", c.Limits.Buffer>>10))
}

// noted records an error that is not the program's, which may be nil, and returns it.
func (c *Call) noted(err error) error {
	if err != nil {
		c.Note(err)
	}
	return err
}
