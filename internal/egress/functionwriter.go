package egress

import (
	"net/http"
	"strings"
)

// functionWriter relays the response of an upstream function. It strips the gateway's headers for the inner request,
// and converts declared trailers to the http.TrailerPrefix form.
type functionWriter struct {
	http.ResponseWriter
	announced []string
	wrote     bool
}

// Unwrap lets http.ResponseController set deadlines on the underlying writer.
func (w *functionWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *functionWriter) WriteHeader(status int) {
	if h := w.Header(); status >= 200 && !w.wrote {
		w.wrote = true
		for name := range h {
			if strings.HasPrefix(name, internalPrefix) {
				delete(h, name)
			}
		}
		for _, line := range h["Trailer"] {
			for name := range strings.SplitSeq(line, ",") {
				w.announced = append(w.announced, http.CanonicalHeaderKey(strings.TrimSpace(name)))
			}
		}
		delete(h, "Trailer")
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *functionWriter) Write(p []byte) (int, error) {
	if !w.wrote {
		w.WriteHeader(http.StatusOK)
	}
	return w.ResponseWriter.Write(p)
}

// FlushError sends buffered data to the client.
func (w *functionWriter) FlushError() error {
	if !w.wrote {
		w.WriteHeader(http.StatusOK)
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Flush is FlushError for http.Flusher.
func (w *functionWriter) Flush() { _ = w.FlushError() }

// end converts the declared trailers to the http.TrailerPrefix form.
func (w *functionWriter) end() {
	if !w.wrote {
		w.WriteHeader(http.StatusOK)
	}
	h := w.Header()
	for _, name := range w.announced {
		if values, ok := h[name]; ok {
			delete(h, name)
			h[http.TrailerPrefix+name] = values
		}
	}
}
