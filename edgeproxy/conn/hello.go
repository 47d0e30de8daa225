package conn

import (
	"crypto/tls"
	"errors"
	"net"
)

// maxHello is the maximum number of bytes read for a ClientHello, the same as in crypto/tls. Even hellos with
// post-quantum keys take only a few KiB.
const maxHello = 64 << 10

var (
	errHello     = errors.New("ClientHello received") // aborts the handshake early
	errLongHello = errors.New("ClientHello is too large")
)

// ReadHello reads a ClientHello, which may span several records and segments, and returns its SNI name and all bytes
// consumed. ok is false if the data is not a ClientHello, and err is any read error. It writes nothing.
func ReadHello(conn net.Conn) (host string, read []byte, ok bool, err error) {
	r := &helloConn{Conn: conn}
	srv := tls.Server(r, &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		host, ok = h.ServerName, true
		return nil, errHello
	}})
	_ = srv.Handshake() // always fails
	return host, r.read, ok, r.err
}

// helloConn records up to maxHello bytes of input and discards writes.
type helloConn struct {
	net.Conn
	read []byte
	err  error // why reading ended
}

func (c *helloConn) Read(p []byte) (int, error) {
	if len(c.read) >= maxHello {
		c.err = errLongHello
		return 0, c.err
	}
	n, err := c.Conn.Read(p[:min(len(p), maxHello-len(c.read))])
	c.read = append(c.read, p[:n]...)
	if err != nil {
		c.err = err
	}
	return n, err
}

func (c *helloConn) Write(p []byte) (int, error) { return len(p), nil }

// Peeked is a connection that replays bytes already read from it.
type Peeked struct {
	net.Conn
	First []byte
}

// Read returns the first bytes, then those that follow.
func (c *Peeked) Read(p []byte) (int, error) {
	if len(c.First) == 0 {
		c.First = nil
		return c.Conn.Read(p)
	}
	n := copy(p, c.First)
	c.First = c.First[n:]
	return n, nil
}
