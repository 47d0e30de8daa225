package conn

import (
	"crypto/tls"
	"errors"
	"net"
)

// maxClientHelloBytes is the maximum number of bytes read for a ClientHello, the same as in crypto/tls. Even
// hellos with post-quantum keys take only a few KiB.
const maxClientHelloBytes = 64 << 10

var (
	errClientHelloReceived = errors.New("ClientHello received") // aborts the handshake early
	errClientHelloTooLarge = errors.New("ClientHello is too large")
)

// ReadHello reads a ClientHello, which may span several records and segments, and returns its SNI name and all bytes
// consumed. ok is false if the data is not a ClientHello, and err is any read error. It writes nothing.
func ReadHello(conn net.Conn) (host string, read []byte, ok bool, err error) {
	r := &recordingConn{Conn: conn}
	srv := tls.Server(r, &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		host, ok = h.ServerName, true
		return nil, errClientHelloReceived
	}})
	_ = srv.Handshake() // always fails
	return host, r.recorded, ok, r.err
}

// recordingConn records up to maxClientHelloBytes bytes of input and discards writes.
type recordingConn struct {
	net.Conn
	recorded []byte
	err      error // why reading ended
}

func (c *recordingConn) Read(p []byte) (int, error) {
	if len(c.recorded) >= maxClientHelloBytes {
		c.err = errClientHelloTooLarge
		return 0, c.err
	}
	n, err := c.Conn.Read(p[:min(len(p), maxClientHelloBytes-len(c.recorded))])
	c.recorded = append(c.recorded, p[:n]...)
	if err != nil {
		c.err = err
	}
	return n, err
}

func (c *recordingConn) Write(p []byte) (int, error) { return len(p), nil }

// Peeked is a connection that replays bytes already read from it.
type Peeked struct {
	net.Conn
	First []byte
}

// Read returns the peeked bytes, then reads from the underlying connection.
func (c *Peeked) Read(p []byte) (int, error) {
	if len(c.First) == 0 {
		c.First = nil
		return c.Conn.Read(p)
	}
	n := copy(p, c.First)
	c.First = c.First[n:]
	return n, nil
}
