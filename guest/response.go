package guest

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// responseSink receives a response. It is implemented by the host and by tests.
type responseSink interface {
	// writeStatus is called once, before writeBody, and is followed by a call to writeHeader for each header. A sniffed
	// Content-Type may be added later, just before the first call to writeBody.
	writeStatus(status int)
	writeHeader(name string, values []string)
	// writeBody writes a chunk of the body. An empty chunk flushes.
	writeBody(p []byte)
	// writeTrailers is called last, and only if there are trailers.
	writeTrailers(h http.Header)
}

// concurrentSink is a responseSink in an instance that serves several clients at once.
type concurrentSink interface {
	clientGone() bool
	hijack(header http.Header) (net.Conn, *bufio.ReadWriter, error)
}

// responseBufferBytes is the number of response bytes buffered before calling the host. Host calls are cheap, but
// templates make many small writes.
const responseBufferBytes = 4 << 10

// response is the handler's http.ResponseWriter. It behaves like net/http's, but leaves Content-Length and Date to the
// host.
type response struct {
	sink           responseSink
	header         http.Header
	status         int  // 0 = not written yet
	hasContentType bool // Content-Type or Content-Encoding is set, so the type is not sniffed
	buf            []byte

	writeDeadline time.Time // zero = none

	trailers []string // names announced in the Trailer header

	bodyStarted       bool // body data or a flush has been sent to out
	disconnected      bool // the client was gone when data was last sent to it
	switching         bool // the handler has set the status 101, which Hijack sends
	hijacked          bool
	sentByNextHandler bool // the next handler sent the response
}

func (w *response) init(out responseSink) {
	w.sink, w.header = out, make(http.Header, 8)
	w.header["Made"] = nil // the first insertion makes the map allocate its storage
	delete(w.header, "Made")
}

// reusableResponseBuffer is a free response buffer. One is enough, because a module handles one request at a time.
var reusableResponseBuffer []byte

// Header returns the headers that the first WriteHeader or Write sends. Trailers are set in it as
// net/http documents: announced in the header Trailer, or with http.TrailerPrefix.
func (w *response) Header() http.Header { return w.header }

// WriteHeader sends the status and headers. It ignores informational codes, except for 101 before Hijack.
func (w *response) WriteHeader(status int) {
	if status < 100 || status > 999 {
		panic(fmt.Sprintf("guest: invalid status code %d: use 200 to 599", status))
	}
	if w.status != 0 || status < 200 {
		w.switching = w.switching || status == http.StatusSwitchingProtocols
		return
	}
	w.status = status
	w.sink.writeStatus(status)
	for name, values := range w.header {
		switch {
		case name == "Trailer" || strings.HasPrefix(name, http.TrailerPrefix):
			continue
		case name == "Content-Type" || (name == "Content-Encoding" && firstValue(values) != ""):
			w.hasContentType = true
		}
		w.sink.writeHeader(name, values)
	}
	for _, line := range w.header["Trailer"] {
		for name := range strings.SplitSeq(line, ",") {
			w.trailers = append(w.trailers, http.CanonicalHeaderKey(strings.TrimSpace(name)))
		}
	}
}

// Write appends p to the body. The data may be buffered until Flush.
func (w *response) Write(p []byte) (int, error) {
	if w.sentByNextHandler {
		return 0, errSentByNextHandler
	}
	if w.hijacked {
		return 0, http.ErrHijacked
	}
	if !w.writeDeadline.IsZero() && time.Now().After(w.writeDeadline) {
		return 0, os.ErrDeadlineExceeded
	}
	w.WriteHeader(http.StatusOK)
	if w.status == http.StatusNoContent || w.status == http.StatusNotModified {
		return 0, http.ErrBodyNotAllowed
	}
	if len(w.buf)+len(p) > responseBufferBytes {
		w.flushBuffer()
		w.disconnected = w.clientGone()
	}
	if w.disconnected {
		return 0, errDisconnected
	}
	if len(p) < responseBufferBytes {
		if w.buf == nil {
			if w.buf, reusableResponseBuffer = reusableResponseBuffer, nil; w.buf == nil {
				w.buf = make([]byte, 0, responseBufferBytes)
			}
		}
		w.buf = append(w.buf, p...)
		return len(p), nil
	}
	w.send(p)
	return len(p), nil
}

// WriteString is Write for strings.
func (w *response) WriteString(s string) (int, error) { return w.Write([]byte(s)) }

// Flush sends buffered data to the client.
func (w *response) Flush() {
	if w.sentByNextHandler || w.hijacked {
		return
	}
	w.WriteHeader(http.StatusOK)
	w.flushBuffer()
	w.bodyStarted = true
	w.sink.writeBody(nil)
	w.disconnected = w.clientGone()
}

// FlushError is Flush for http.ResponseController.
func (w *response) FlushError() error {
	w.Flush()
	if w.disconnected {
		return errDisconnected
	}
	return nil
}

func (w *response) clientGone() bool {
	if s, ok := w.sink.(concurrentSink); ok {
		return s.clientGone()
	}
	return clientGone()
}

var errNoHijack = fmt.Errorf("guest: only the connection of a WebSocket handshake can be hijacked: %w", http.ErrNotSupported)

// Hijack hands the connection of a WebSocket handshake to the handler. It fails for any other request.
func (w *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	s, ok := w.sink.(concurrentSink)
	if !ok || w.status != 0 {
		return nil, nil, errNoHijack
	}
	var header http.Header
	if w.switching {
		header = w.header
	}
	conn, buffered, err := s.hijack(header)
	w.hijacked = w.hijacked || err == nil
	return conn, buffered, err
}

// finish sends buffered data and trailers after the handler has returned.
func (w *response) finish() {
	if w.sentByNextHandler {
		return
	}
	w.WriteHeader(http.StatusOK)
	w.flushBuffer()
	if w.buf != nil {
		reusableResponseBuffer, w.buf = w.buf, nil
	}
	if len(w.header) == 0 {
		return
	}
	var trailer http.Header
	add := func(name string, values []string) {
		if trailer == nil {
			trailer = http.Header{}
		}
		trailer[name] = values
	}
	for name, values := range w.header {
		if t, ok := strings.CutPrefix(name, http.TrailerPrefix); ok {
			add(http.CanonicalHeaderKey(t), values)
		} else if slices.Contains(w.trailers, name) {
			add(name, values)
		}
	}
	if trailer != nil {
		w.sink.writeTrailers(trailer)
	}
}

// errDisconnected is the error that net/http would get from the connection of a client that has left.
var errDisconnected error = &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}

// EnableFullDuplex is for http.ResponseController. A handler can always read the request while it responds.
func (w *response) EnableFullDuplex() error { return nil }

// SetWriteDeadline is for http.ResponseController. Writes that begin after the deadline fail. A write that is in progress is
// limited by the gateway's timeout for slow clients instead.
func (w *response) SetWriteDeadline(deadline time.Time) error {
	w.writeDeadline = deadline
	return nil
}

// errSentByNextHandler is returned by Write after the next handler has sent the response.
var errSentByNextHandler = errors.New("guest: the next handler has already sent the response")

func (w *response) flushBuffer() {
	if len(w.buf) == 0 {
		return
	}
	w.send(w.buf)
	w.buf = w.buf[:0]
}

// send passes a body chunk to the sink. A missing Content-Type is sniffed from the first chunk.
func (w *response) send(piece []byte) {
	if !w.bodyStarted && !w.hasContentType && len(piece) > 0 {
		w.sink.writeHeader("Content-Type", []string{detectContentType(piece)})
	}
	w.bodyStarted = true
	w.sink.writeBody(piece)
}
