package process

import (
	"context"
	"net"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// earlyResponseTimeout limits how long a failed write waits for the response to be read.
const earlyResponseTimeout = 10 * time.Second

// uploadConn delays the error of a write until the connection is closed. A server that refuses an upload, for example with
// 401 or 413, responds and closes without reading the rest. http.Transport would report the write and discard that response.
type uploadConn struct {
	net.Conn
	open       context.Context
	markClosed context.CancelFunc
}

func newUploadConn(conn net.Conn) *uploadConn {
	c := &uploadConn{Conn: conn}
	c.open, c.markClosed = context.WithCancel(context.Background())
	return c
}

func (c *uploadConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		backoff.Sleep(c.open, earlyResponseTimeout)
	}
	return n, err
}

func (c *uploadConn) Close() error {
	defer c.markClosed()
	return c.Conn.Close()
}
