package guest

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// sink is where a response goes: the host, or a test.
type sink interface {
	// head is called once, before body, and is followed by a call to field for each header. A sniffed Content-Type may
	// be added later, just before the first call to body.
	head(status int)
	field(name string, values []string)
	// body writes a chunk of the body. An empty chunk flushes.
	body(p []byte)
	// trailer is called last, and only if there are trailers.
	trailer(h http.Header)
}

// bufferSize is the number of response bytes buffered before calling the host. Host calls are cheap, but templates make
// many small writes.
const bufferSize = 4 << 10

// response is the handler's http.ResponseWriter. It behaves like net/http's, but leaves Content-Length and Date to the
// host.
type response struct {
	out    sink
	header http.Header
	status int  // 0 = not written yet
	typed  bool // Content-Type or Content-Encoding is set, so do not sniff
	buf    []byte

	trailers []string // announced in the header Trailer

	begun  bool // body data or a flush has been sent to out
	passed bool // the next handler sent the response
}

func (w *response) init(out sink) {
	w.out, w.header = out, make(http.Header, 8)
	w.header["Made"] = nil // the first insertion makes the map allocate its storage
	delete(w.header, "Made")
}

// spare is a free response buffer. One is enough, because a module handles one request at a time.
var spare []byte

// Header returns the headers that the first WriteHeader or Write sends. Trailers are set in it as
// net/http documents: announced in the header Trailer, or with http.TrailerPrefix.
func (w *response) Header() http.Header { return w.header }

// WriteHeader sends the status and headers. It ignores informational codes, which the ABI does not support.
func (w *response) WriteHeader(status int) {
	if status < 100 || status > 999 {
		panic(fmt.Sprintf("guest: invalid status code %d: use 200 to 599", status))
	}
	if w.status != 0 || status < 200 {
		return
	}
	w.status = status
	w.out.head(status)
	for name, values := range w.header {
		switch {
		case name == "Trailer" || strings.HasPrefix(name, http.TrailerPrefix):
			continue
		case name == "Content-Type" || name == "Content-Encoding" && first(values) != "":
			w.typed = true
		}
		w.out.field(name, values)
	}
	for _, line := range w.header["Trailer"] {
		for name := range strings.SplitSeq(line, ",") {
			w.trailers = append(w.trailers, http.CanonicalHeaderKey(strings.TrimSpace(name)))
		}
	}
}

// Write appends p to the body. The data may be buffered until Flush.
func (w *response) Write(p []byte) (int, error) {
	if w.passed {
		return 0, errPassed
	}
	w.WriteHeader(http.StatusOK)
	if w.status == http.StatusNoContent || w.status == http.StatusNotModified {
		return 0, http.ErrBodyNotAllowed
	}
	if len(w.buf)+len(p) > bufferSize {
		w.drain()
	}
	if len(p) < bufferSize {
		if w.buf == nil {
			if w.buf, spare = spare, nil; w.buf == nil {
				w.buf = make([]byte, 0, bufferSize)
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
	if w.passed {
		return
	}
	w.WriteHeader(http.StatusOK)
	w.drain()
	w.begun = true
	w.out.body(nil)
}

// FlushError is Flush for http.ResponseController.
func (w *response) FlushError() error {
	w.Flush()
	return nil
}

// finish sends buffered data and trailers after the handler has returned.
func (w *response) finish() {
	if w.passed {
		return
	}
	w.WriteHeader(http.StatusOK)
	w.drain()
	if w.buf != nil {
		spare, w.buf = w.buf, nil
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
		w.out.trailer(trailer)
	}
}

// errPassed is returned by Write after the next handler has sent the response.
var errPassed = errors.New("guest: the next handler has already sent the response")

func (w *response) drain() {
	if len(w.buf) == 0 {
		return
	}
	w.send(w.buf)
	w.buf = w.buf[:0]
}

// send passes a body chunk to the sink. A missing Content-Type is sniffed from the first chunk.
func (w *response) send(piece []byte) {
	if !w.begun && !w.typed && len(piece) > 0 {
		w.out.field("Content-Type", []string{contentType(piece)})
	}
	w.begun = true
	w.out.body(piece)
}
