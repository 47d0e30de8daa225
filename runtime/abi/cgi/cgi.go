// Package cgi runs a WASI command as a CGI/1.1 program (RFC 3875). The program reads the request from its environment
// and standard input and writes the response to standard output. Standard error goes to the function's log.
//
// Both bodies are streamed, except by Call.MeasureBody. Output is buffered so that short responses get a Content-Length, and is
// flushed when the buffer fills or the program reads or sleeps (see Call.Idle). Local redirects are sent to the client instead of
// being followed, because a function does not know the gateway's routes, and the client can cache redirects and detect loops.
//
// Non-parsed header scripts and the unsafe command line derived from the query (section 4.4) are not supported.
// PATH_TRANSLATED is unset, because request paths do not map to host files.
//
// The package does not implement WASI. It only supplies the environment and streams and calls "_start". It starts no
// goroutines.
package cgi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/sys"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// Start is the name of a command's entry point.
const Start = "_start"

// Call holds the CGI state of one request. It must be used from the goroutine that runs the guest.
type Call struct {
	*abi.Exchange
	parser     headerParser
	needsFlush bool // output has been written that Idle must flush
	stderr     stderrWriter

	skipsLongBody bool // the body was too long for MeasureBody, and the program has not read from it
}

// New returns the CGI state for one request.
func New(x *abi.Exchange) *Call {
	return &Call{
		Exchange: x,
		parser:   headerParser{response: x.Answer, maxBytes: x.Limits.HeaderBytes + 4*x.Limits.Headers},
		stderr:   stderrWriter{log: x.Log.Stream(slog.LevelWarn)},
	}
}

// Stdin returns the request body. Each read first flushes the response, because the client may wait for it before
// sending more. A read error aborts the guest.
func (c *Call) Stdin() io.Reader { return stdinReader{c} }

// Stdout returns the writer for the CGI response. Invalid output aborts the guest.
func (c *Call) Stdout() io.Writer { return stdoutWriter{c} }

// Stderr returns the writer for the guest's log.
func (c *Call) Stderr() io.Writer { return &c.stderr }

// Idle flushes the response. Call it before the guest blocks.
func (c *Call) Idle() {
	if c.needsFlush {
		c.needsFlush = false
		c.Must(c.Answer.Flush())
	}
}

type stdinReader struct{ call *Call }

func (r stdinReader) Read(p []byte) (int, error) {
	r.call.Idle()
	r.call.skipsLongBody = false
	body := r.call.Request.Body
	if body == nil {
		return 0, io.EOF
	}
	n, err := body.Read(p)
	if n == 0 && err != nil && !errors.Is(err, io.EOF) {
		r.call.Fail(fmt.Errorf("read the request: %w", err))
	}
	return n, err
}

type stdoutWriter struct{ call *Call }

func (w stdoutWriter) Write(p []byte) (int, error) {
	c, n := w.call, len(p)
	if !c.parser.done {
		used, err := c.parser.feed(p)
		c.Must(err)
		p = p[used:]
		c.needsFlush = c.parser.done
	}
	if len(p) > 0 {
		c.Must(c.Answer.Write(p))
		c.needsFlush = true
	}
	return n, nil
}

// stderrWriter logs output and remembers the last line, which often explains why a program exited.
type stderrWriter struct {
	log          io.Writer
	lastLine     []byte
	lineComplete bool // lastLine is complete, so the next byte starts a new line
}

const maxLastLineBytes = 200

func (w *stderrWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		part, after, newline := bytes.Cut(rest, []byte{'\n'})
		if len(part) > 0 {
			if w.lineComplete {
				w.lastLine, w.lineComplete = w.lastLine[:0], false
			}
			w.lastLine = append(w.lastLine, part[:min(len(part), maxLastLineBytes-len(w.lastLine))]...)
		}
		w.lineComplete = w.lineComplete || newline
		rest = after
	}
	return w.log.Write(p)
}

// Serve calls "_start" and checks the outcome. If it returns nil, the caller completes the response with Answer.Finish.
//
// Besides errors from wazero and the exchange, it returns a *abi.GuestError, not recorded in the exchange, if the
// program exits without output (NoResponse), in the middle of its headers (BadResponse) or with a nonzero code (Trap).
// After a nonzero exit, the caller must replace or abort the response even if it looks complete.
func (c *Call) Serve(ctx context.Context, start api.Function) error {
	c.Phase = abi.Requesting
	_, err := start.Call(ctx)
	var exit *sys.ExitError
	if c.Err() != nil || (err != nil && !errors.As(err, &exit)) {
		return err
	}
	switch {
	case exit != nil && exit.ExitCode() != 0:
		return &abi.GuestError{Kind: abi.Trap, Detail: fmt.Sprintf("exited with code %d", exit.ExitCode()) + c.lastOutput()}
	case c.parser.done && c.skipsLongBody && c.Answer.Status() < http.StatusBadRequest:
		return &abi.GuestError{Kind: abi.BadResponse, Detail: "the program did not read a body that was too long to measure; read until EOF if CONTENT_LENGTH is unset, or have the client send Content-Length"}
	case c.parser.done:
		return nil
	case c.parser.bytesRead == 0:
		return &abi.GuestError{Kind: abi.NoResponse, Detail: "the program exited and wrote nothing; a response begins with a header, like \"Content-Type: text/plain\", and an empty line" + c.lastOutput()}
	}
	return &abi.GuestError{Kind: abi.BadResponse, Detail: "the program exited before the empty line that terminates its response headers" + c.lastOutput()}
}

// lastOutput formats the program's crash message or last line of standard error for an error message.
func (c *Call) lastOutput() string {
	c.Log.Close() // flush an unterminated last line
	if crash := c.Log.Crash(); crash != "" {
		return fmt.Sprintf(" (%s)", crash[:min(len(crash), maxLastLineBytes)])
	}
	if len(c.stderr.lastLine) > 0 {
		return fmt.Sprintf(" (%q)", c.stderr.lastLine)
	}
	return ""
}
