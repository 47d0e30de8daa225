package conn

import (
	"io"
	"net"
	"net/http"
	"sync"

	"github.com/pires/go-proxyproto"
)

// A client that half-closes its connection after a request may still be waiting for the response (nc, socat, old
// versions of wget; RFC 9112, section 9.6), or it may be gone. TCP does not distinguish the two, and net/http assumes a
// disconnect. To find out, we send the first byte of the response early. A waiting client keeps reading, whereas a
// closed socket replies with a reset.

// responseFirstByte is the first byte of every HTTP/1 response.
var responseFirstByte = []byte{'H'}

// pendingResponse tracks the pending response on a plain HTTP connection.
type pendingResponse struct {
	mu                 sync.Mutex // guards the fields below and serializes writes
	awaitingFirstWrite bool       // the server has not started writing the response
	firstByteSent      bool       // responseFirstByte was sent early
}

// WatchReplies is an http.Server.ConnState hook that tracks when a plain HTTP connection awaits a response.
func WatchReplies(c net.Conn, s http.ConnState) {
	if f, ok := c.(*Conn); ok && (s == http.StateActive || s == http.StateIdle) {
		f.response.mu.Lock()
		defer f.response.mu.Unlock()
		f.response.awaitingFirstWrite, f.response.firstByteSent = true, false
	}
}

// write writes b, skipping the first byte if it was sent early.
func (r *pendingResponse) write(c net.Conn, b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	skip := 0
	if r.awaitingFirstWrite && r.firstByteSent && len(b) > 0 {
		skip = len(responseFirstByte)
	}
	r.awaitingFirstWrite = r.awaitingFirstWrite && len(b) == 0
	n, err := c.Write(b[skip:])
	return n + skip, err
}

// sendFirstByte sends responseFirstByte if the response has not started, and reports whether it did.
func (r *pendingResponse) sendFirstByte(c net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.awaitingFirstWrite || r.firstByteSent {
		return false
	}
	_, err := c.Write(responseFirstByte)
	r.firstByteSent = err == nil
	return r.firstByteSent
}

// handleHalfClose handles an EOF that arrives while a request is being served. It blocks until the connection
// breaks or the server cancels the read, and returns the error for Read.
func (c *Conn) handleHalfClose() error {
	tcp, ok := unwrapConn(c.Conn).(*net.TCPConn)
	if !ok || !c.response.sendFirstByte(c.Conn) {
		return io.EOF
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	if err := raw.Read(socketHasError); err != nil {
		return err // the server sets a deadline to cancel the read after responding
	}
	return io.ErrUnexpectedEOF
}

// HalfCloser is a connection whose write side can be closed separately.
type HalfCloser interface{ CloseWrite() error }

// HalfOf returns the HalfCloser underlying c, or nil if there is none.
func HalfOf(c net.Conn) HalfCloser {
	for {
		switch in := c.(type) {
		case HalfCloser:
			return in
		case *Conn:
			c = in.Conn
		case *proxyproto.Conn:
			c = in.Raw()
		default:
			return nil
		}
	}
}
