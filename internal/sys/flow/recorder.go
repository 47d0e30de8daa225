package flow

import "net/http"

// Recorder is an http.ResponseWriter that keeps the status, the header and the beginning of the body. It ignores
// informational responses. The zero value keeps nothing of the body.
type Recorder struct {
	MaxBody  int    // in bytes; the rest of the body is discarded
	OnHeader func() // if set, it is called once, when Status is known

	Status int // 0 if there was no response
	Body   []byte

	header http.Header
}

// Header implements http.ResponseWriter.
func (r *Recorder) Header() http.Header {
	if r.header == nil {
		r.header = http.Header{}
	}
	return r.header
}

// WriteHeader implements http.ResponseWriter.
func (r *Recorder) WriteHeader(status int) {
	if r.Status != 0 || status < http.StatusOK {
		return
	}
	r.Status = status
	if r.OnHeader != nil {
		r.OnHeader()
	}
}

// Write implements http.ResponseWriter.
func (r *Recorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	r.Body = append(r.Body, p[:min(len(p), r.MaxBody-len(r.Body))]...)
	return len(p), nil
}
