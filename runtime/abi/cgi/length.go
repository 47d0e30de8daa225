package cgi

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/runtime/abi"
)

const readBytes = 32 << 10

// LengthUse says what a program does with CONTENT_LENGTH.
type LengthUse uint8

// The values of LengthUse.
const (
	MayNeedLength LengthUse = iota // it may read until EOF if the variable is unset
	NeedsLength                    // it takes a body without the variable for empty
	IgnoresLength                  // it can only read until EOF
)

// LengthUseOf examines a module. With mayInterpret, it has files or arguments, which may be a script that reads the variable.
func LengthUseOf(wasm []byte, mayInterpret bool) LengthUse {
	const name = "CONTENT_LENGTH"
	utf16Name := strings.Join(strings.Split(name, ""), "\x00")
	switch {
	case bytes.Contains(wasm, []byte("net/http/cgi.RequestFromMap")):
		return NeedsLength
	case mayInterpret, bytes.Contains(wasm, []byte(name)), bytes.Contains(wasm, []byte(utf16Name)):
		return MayNeedLength
	}
	return IgnoresLength
}

// MeasureBody buffers a body of unknown length, so that Env can state its length (RFC 3875, section 4.2). One that exceeds
// Limits.Buffer is streamed after all, unless the program needs the length: it must then not run, and the client gets 411.
func (c *Call) MeasureBody(use LengthUse) (mayRun bool, _ error) {
	r := c.Request
	if r.ContentLength >= 0 || r.Body == nil || use == IgnoresLength {
		return true, nil
	}

	var body []byte
	part := make([]byte, readBytes)
	for atEnd := false; !atEnd; {
		var n int
		var err error
		c.Await(func() { n, err = r.Body.Read(part) })
		atEnd = errors.Is(err, io.EOF)
		if err != nil && !atEnd {
			return false, c.noted(fmt.Errorf("read the request: %w", err))
		}

		if int64(len(body)+n) > c.Limits.Buffer {
			if use == NeedsLength {
				return false, c.noted(c.requireLength())
			}
			r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), bytes.NewReader(part[:n]), r.Body))
			c.skipsLongBody = true
			return true, nil
		}

		body, err = abi.AppendBuffered(body, part[:n], c.Take)
		if err != nil {
			return false, c.noted(err)
		}
	}

	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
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
