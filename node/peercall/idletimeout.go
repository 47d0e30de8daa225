package peercall

import (
	"io"
	"net/http"
	"time"
)

// StallTime is the idle timeout for reading or writing a body.
const StallTime = 30 * time.Second

// idleTimeoutReader is a request body with an idle timeout of StallTime and an overall deadline.
type idleTimeoutReader struct {
	body     io.Reader
	conn     *http.ResponseController
	deadline time.Time
}

// PacedReader returns a reader for the request body that fails if the sender is idle for StallTime or the deadline end
// passes.
func PacedReader(w http.ResponseWriter, r *http.Request, end time.Time) io.Reader {
	return &idleTimeoutReader{r.Body, http.NewResponseController(w), end}
}

func (p *idleTimeoutReader) Read(b []byte) (int, error) {
	deadline := time.Now().Add(StallTime)
	if deadline.After(p.deadline) {
		deadline = p.deadline
	}
	_ = p.conn.SetReadDeadline(deadline) // if unsupported, the connection's timeouts apply
	n, err := p.body.Read(b)
	_ = p.conn.SetReadDeadline(time.Time{}) // a leftover deadline would cancel the request later
	return n, err
}

// idleTimeoutWriter is a response body in which each Write times out after StallTime.
type idleTimeoutWriter struct {
	body io.Writer
	conn *http.ResponseController
}

func (p *idleTimeoutWriter) Write(b []byte) (int, error) {
	_ = p.conn.SetWriteDeadline(time.Now().Add(StallTime)) // if unsupported, the connection's timeouts apply
	return p.body.Write(b)
}

// PacedWriter returns a writer for the response body that fails if the client stops reading for StallTime.
func PacedWriter(w http.ResponseWriter) io.Writer {
	return &idleTimeoutWriter{w, http.NewResponseController(w)}
}
