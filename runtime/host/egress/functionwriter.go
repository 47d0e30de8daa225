package egress

import (
	"net/http"
	"strings"
)

// upstreamResponseWriter relays the response of an upstream function. It strips the headers that the gateway added to
// that response, and converts declared trailers to the http.TrailerPrefix form.
type upstreamResponseWriter struct {
	http.ResponseWriter
	declaredTrailers []string
	wroteHeader      bool
}

// Unwrap lets http.ResponseController set deadlines on the underlying writer.
func (w *upstreamResponseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *upstreamResponseWriter) WriteHeader(status int) {
	if h := w.Header(); status >= 200 && !w.wroteHeader {
		w.wroteHeader = true
		for name := range h {
			if strings.HasPrefix(name, gatewayHeaderPrefix) {
				delete(h, name)
			}
		}
		for _, line := range h["Trailer"] {
			for name := range strings.SplitSeq(line, ",") {
				w.declaredTrailers = append(w.declaredTrailers, http.CanonicalHeaderKey(strings.TrimSpace(name)))
			}
		}
		delete(h, "Trailer")
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *upstreamResponseWriter) Write(p []byte) (int, error) {
	if !w.wroteHeader {
		w.WriteHeader(http.StatusOK)
	}
	return w.ResponseWriter.Write(p)
}

// FlushError sends buffered data to the client.
func (w *upstreamResponseWriter) FlushError() error {
	if !w.wroteHeader {
		w.WriteHeader(http.StatusOK)
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Flush is FlushError for http.Flusher.
func (w *upstreamResponseWriter) Flush() { _ = w.FlushError() }

// finishTrailers converts the declared trailers to the http.TrailerPrefix form.
func (w *upstreamResponseWriter) finishTrailers() {
	if !w.wroteHeader {
		w.WriteHeader(http.StatusOK)
	}
	h := w.Header()
	for _, name := range w.declaredTrailers {
		if values, ok := h[name]; ok {
			delete(h, name)
			h[http.TrailerPrefix+name] = values
		}
	}
}
