package abi

import (
	"net/http"
	"strings"
	"time"
)

// NextWriter is the http.ResponseWriter for the next handler when a guest acts as middleware.
type NextWriter struct {
	answer      *Answer
	wroteHeader bool
	err         error
}

// Next returns a writer through which the next handler writes this response.
func (a *Answer) Next() *NextWriter { return &NextWriter{answer: a} }

// Header returns the headers to be sent.
func (w *NextWriter) Header() http.Header { return w.answer.header.Map() }

// WriteHeader records the first final status. Unlike the guest, the next handler may send 101 Switching Protocols.
func (w *NextWriter) WriteHeader(status int) {
	if status == http.StatusEarlyHints && !w.wroteHeader && !w.answer.headersSent {
		w.answer.sendEarlyHints()
		return
	}
	if w.wroteHeader || (status < 200 && status != http.StatusSwitchingProtocols) {
		return
	}
	w.wroteHeader, w.answer.fromNext = true, true
	if status == http.StatusSwitchingProtocols {
		w.answer.status = status
	} else if err := w.answer.SetStatus(status); err != nil {
		w.err = err
	}
}

// Kept reports whether the body is buffered so that the guest can read or replace it.
func (w *NextWriter) Kept() bool { return w.answer.bufferWholeBody }

// Write appends to the body. The response size limit does not apply, because it covers only guest output.
func (w *NextWriter) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	if w.err == nil {
		w.err = w.answer.appendBody(p)
	}
	if w.err != nil {
		return 0, w.err
	}
	return len(p), nil
}

// FlushError flushes the response, for http.ResponseController.
func (w *NextWriter) FlushError() error {
	w.WriteHeader(http.StatusOK)
	if w.err == nil {
		w.err = w.answer.Flush()
	}
	return w.err
}

// Flush is FlushError for http.Flusher.
func (w *NextWriter) Flush() { _ = w.FlushError() }

// SetReadDeadline sets the deadline on the underlying writer, for http.ResponseController.
func (w *NextWriter) SetReadDeadline(t time.Time) error {
	return http.NewResponseController(w.answer.w).SetReadDeadline(t)
}

// SetWriteDeadline is like SetReadDeadline.
func (w *NextWriter) SetWriteDeadline(t time.Time) error {
	return http.NewResponseController(w.answer.w).SetWriteDeadline(t)
}

// Close moves the handler's trailers out of the header map and returns any write error.
func (w *NextWriter) Close() error {
	h := w.answer.header.Map()
	for name, values := range h {
		if trailer, ok := strings.CutPrefix(name, http.TrailerPrefix); ok {
			w.answer.trailer.Map()[http.CanonicalHeaderKey(trailer)] = values
			delete(h, name)
		}
	}
	return w.err
}
