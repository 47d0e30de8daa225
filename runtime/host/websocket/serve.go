package websocket

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"
)

// errDisconnected replaces all errors of a transport, which tells them from violations of the protocol.
var errDisconnected = errors.New("the connection has ended")

// Serve runs the server's side of a connection until it is closed or ctx is done. The gateway has already completed the
// handshake: in is the client's stream, and out is the response, which must send each write at once.
func (c *Conn) Serve(ctx context.Context, in io.Reader, out http.ResponseWriter) {
	r := interruptible(in)
	t := &serverTransport{in: r, out: out}
	defer t.awaitWrite()
	ws, err := websocket.Accept(completedHandshake{t, http.Header{}}, &http.Request{
		Method:     http.MethodGet,
		ProtoMajor: 1,
		ProtoMinor: 1,
		Header:     HandshakeHeader(),
	}, nil)
	if err != nil {
		r.Close()
		c.Abort()
		return
	}
	c.run(ctx, ws, t)
}

// interruptible returns a stream whose Close ends a Read. Without deadlines, that takes a pipe and a goroutine.
func interruptible(in io.Reader) io.ReadCloser {
	if d, ok := in.(deadlineReader); ok && d.SetReadDeadline(time.Time{}) == nil {
		return expiringReader{d}
	}
	r, w := io.Pipe()
	go func() {
		relay(w, in)
		w.Close()
	}()
	return r
}

type deadlineReader interface {
	io.Reader
	SetReadDeadline(time.Time) error
}

type expiringReader struct{ deadlineReader }

func (r expiringReader) Close() error { return r.SetReadDeadline(time.Unix(1, 0)) }

// A node may have many thousands of quiet sockets, so their fixed buffers are small. Larger reads and writes bypass them.
const (
	idleBufferBytes  = 256
	writeBufferBytes = 1 << 10
)

// relay copies until either side fails. It has a larger buffer only while the reads fill the one it has.
func relay(to io.Writer, from io.Reader) {
	const maxBufferBytes = 16 << 10
	small := make([]byte, idleBufferBytes)
	for b := small; ; {
		n, err := from.Read(b)
		if n > 0 {
			if _, err := to.Write(b[:n]); err != nil {
				return
			}
		}
		switch {
		case err != nil:
			return
		case n < len(b):
			b = small
		case len(b) < maxBufferBytes:
			b = make([]byte, 8*len(b))
		}
	}
}

// HandshakeHeader returns the headers with which a client would have asked for a WebSocket over HTTP/1. Gateways remove
// them, but server libraries insist on them.
func HandshakeHeader() http.Header {
	var key [16]byte
	_, _ = rand.Read(key[:]) // never fails
	return http.Header{
		"Connection": {"Upgrade"}, "Upgrade": {"websocket"},
		"Sec-Websocket-Version": {"13"}, "Sec-Websocket-Key": {base64.StdEncoding.EncodeToString(key[:])},
	}
}

// completedHandshake gives the library a connection, and discards its response.
type completedHandshake struct {
	conn   net.Conn
	header http.Header
}

func (h completedHandshake) Header() http.Header       { return h.header }
func (completedHandshake) WriteHeader(int)             {}
func (completedHandshake) Write(p []byte) (int, error) { return len(p), nil }

func (h completedHandshake) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return h.conn, bufio.NewReadWriter(bufio.NewReaderSize(h.conn, idleBufferBytes), bufio.NewWriterSize(h.conn, writeBufferBytes)), nil
}

// serverTransport joins a request body and a response into a connection.
type serverTransport struct {
	net.Conn // nil; the library uses only the methods below
	in       io.ReadCloser
	check    closeCheck
	out      http.ResponseWriter
	writeMu  sync.Mutex // held during a write
	closed   atomic.Bool

	closeMu sync.Mutex // held during Close
}

func (t *serverTransport) Read(p []byte) (int, error) { return t.check.read(t.in, p) }

func (t *serverTransport) Write(p []byte) (int, error) {
	t.writeMu.Lock()
	defer t.writeMu.Unlock()
	if t.closed.Load() {
		return 0, errDisconnected
	}
	n, err := t.out.Write(p)
	return n, disconnected(err)
}

// Close interrupts reads and writes.
func (t *serverTransport) Close() error {
	t.closeMu.Lock()
	defer t.closeMu.Unlock()
	if t.closed.Swap(true) {
		return nil
	}
	if t.writeMu.TryLock() {
		t.writeMu.Unlock()
	} else { // Without support for deadlines, the gateway's own timeout ends the write.
		_ = http.NewResponseController(t.out).SetWriteDeadline(time.Unix(1, 0))
	}
	return t.in.Close()
}

// awaitWrite closes the transport and waits until the response is no longer in use.
func (t *serverTransport) awaitWrite() {
	_ = t.Close()
	t.writeMu.Lock()
	defer t.writeMu.Unlock()
}

func disconnected(err error) error {
	if err != nil {
		return errDisconnected
	}
	return nil
}
