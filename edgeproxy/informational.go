package edgeproxy

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"sync"
)

// withEarlyHints returns a context that forwards the informational responses of a hop to the client.
func withEarlyHints(ctx context.Context, w *responseWriter) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got1xxResponse: func(status int, h textproto.MIMEHeader) error {
		out := w.Header()
		maps.Copy(out, h)
		w.WriteHeader(status)
		clear(out)
		return nil
	}})
}

const expectContinue = "100-continue"

// continueWriter implements "Expect: 100-continue" (RFC 9110, section 10.1.1) for HTTP/3. Another goroutine may read
// the body and trigger the 100 response, so the handler's headers are kept separate until they are written.
type continueWriter struct {
	http.ResponseWriter
	header http.Header // the handler's headers, until they are written

	mu          sync.Mutex // guards wroteHeader and the writing of headers
	wroteHeader bool
}

// sendContinue tells the client to send the body.
func (e *continueWriter) sendContinue() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.wroteHeader {
		e.ResponseWriter.WriteHeader(http.StatusContinue)
	}
}

// Header returns the header fields of the response.
func (e *continueWriter) Header() http.Header {
	if e.wroteHeader { // only this goroutine sets wroteHeader
		return e.ResponseWriter.Header()
	}
	return e.header
}

// WriteHeader sends an informational or final response header.
func (e *continueWriter) WriteHeader(status int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.wroteHeader {
		return
	}
	h := e.ResponseWriter.Header()
	maps.Copy(h, e.header)
	e.wroteHeader = status >= http.StatusOK
	e.ResponseWriter.WriteHeader(status)
	if !e.wroteHeader {
		clear(h)
	}
}

// Write writes a part of the body.
func (e *continueWriter) Write(p []byte) (int, error) {
	e.WriteHeader(http.StatusOK)
	return e.ResponseWriter.Write(p)
}

// Flush sends what was written so far.
func (e *continueWriter) Flush() {
	e.WriteHeader(http.StatusOK)
	e.ResponseWriter.(http.Flusher).Flush() // all quic-go response writers implement Flusher
}
