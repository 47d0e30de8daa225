package process

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/textproto"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// directClient sends the commonest requests to an HTTP/1 server in the caller's goroutine. http.Transport passes each one through
// two more, and waking those costs more than the request itself.
type directClient struct {
	dial func(ctx context.Context, network, address string) (net.Conn, error)

	mu   sync.Mutex    // guards idle
	idle []*directConn // the most recently used is last
}

type directConn struct {
	net.Conn
	limit  io.LimitedReader // limits the size of a header
	reader *bufio.Reader
	writer *bufio.Writer
	expiry *time.Timer // this is nil until the connection has been idle
}

// isDirect reports whether a request has nothing to upload while its response arrives, and may be sent twice.
func isDirect(r *http.Request) bool {
	return r.Method == http.MethodGet && (r.Body == nil || r.Body == http.NoBody)
}

// roundTrip passes the responses before the final one to informational.
func (d *directClient) roundTrip(ctx context.Context, r *http.Request, informational func(int, textproto.MIMEHeader) error) (*http.Response, error) {
	for c := d.takeIdle(); ; c = nil {
		isReused := c != nil
		if !isReused {
			conn, err := d.dial(ctx, "", "")
			if err != nil {
				return nil, err
			}
			c = &directConn{Conn: conn, limit: io.LimitedReader{R: conn}, writer: bufio.NewWriter(conn)}
			c.reader = bufio.NewReaderSize(&c.limit, 16<<10) // most pages then take one read
		}
		body := &directBody{client: d, conn: c}
		body.detach = context.AfterFunc(ctx, func() { body.conn.Close() })

		if err := c.send(r); err != nil {
			body.Close()
			if isReused && ctx.Err() == nil { // the request may have crossed the server's close
				continue
			}
			return nil, cmp.Or(ctx.Err(), err)
		}

		resp, err := c.receive(r, informational)
		if err != nil {
			body.Close()
			return nil, cmp.Or(ctx.Err(), err)
		}

		body.content, body.keepsAlive = resp.Body, !resp.Close && resp.StatusCode >= http.StatusOK
		if resp.Body == http.NoBody {
			body.finish(true)
		} else {
			resp.Body = body
		}
		return resp, nil
	}
}

// send returns when the response begins.
func (c *directConn) send(r *http.Request) error {
	if err := r.Write(c.writer); err != nil {
		return err
	}
	if err := c.writer.Flush(); err != nil {
		return err
	}

	c.limit.N = maxResponseHeaderBytes
	_, err := c.reader.Peek(1)
	return err
}

func (c *directConn) receive(r *http.Request, informational func(int, textproto.MIMEHeader) error) (*http.Response, error) {
	for {
		resp, err := http.ReadResponse(c.reader, r)
		if err != nil && c.limit.N == 0 {
			return nil, fmt.Errorf("its header exceeds %d KiB", maxResponseHeaderBytes>>10)
		}
		if err != nil || resp.StatusCode >= http.StatusOK || resp.StatusCode == http.StatusSwitchingProtocols {
			c.limit.N = math.MaxInt64
			return resp, err
		}

		if err := informational(resp.StatusCode, textproto.MIMEHeader(resp.Header)); err != nil {
			return nil, err
		}
		c.limit.N = maxResponseHeaderBytes
	}
}

// takeIdle returns a connection that can be used again, or nil.
func (d *directClient) takeIdle() *directConn {
	d.mu.Lock()
	last := len(d.idle) - 1
	if last < 0 {
		d.mu.Unlock()
		return nil
	}
	c := d.idle[last]
	d.idle = slices.Delete(d.idle, last, last+1)
	d.mu.Unlock()

	if !c.isSilent() {
		c.Close()
		return nil
	}
	return c
}

// isSilent reports whether the server has neither closed the connection nor written beyond its last response. Such bytes would
// reach the next client.
func (c *directConn) isSilent() bool {
	socket, ok := c.Conn.(syscall.Conn)
	if !ok || c.reader.Buffered() > 0 {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}

	_ = raw.Control(func(fd uintptr) { _, err = osnet.ReadFD(fd, make([]byte, 1)) }) // the socket does not block
	return err == syscall.EAGAIN
}

func (d *directClient) putIdle(c *directConn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.idle = append(d.idle, c)

	if c.expiry == nil {
		c.expiry = time.AfterFunc(idleConnTimeout, func() { d.closeIfIdle(c) })
	} else {
		c.expiry.Reset(idleConnTimeout)
	}
}

func (d *directClient) closeIfIdle(c *directConn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i := slices.Index(d.idle, c); i >= 0 {
		d.idle = slices.Delete(d.idle, i, i+1)
		c.Close()
	}
}

func (d *directClient) closeIdleConnections() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range d.idle {
		c.Close()
	}
	d.idle = nil
}

// directBody gives its connection back at its end. Close may be called during a read.
type directBody struct {
	client     *directClient
	conn       *directConn
	content    io.Reader
	keepsAlive bool
	detach     func() bool // succeeds once, and only if the request's context has not closed the connection
}

// hasArrived reports whether the start of an unread body is known to be available without a wait.
func hasArrived(body io.Reader) bool {
	b, ok := body.(*directBody)
	return ok && b.conn.reader.Buffered() > 0
}

func (b *directBody) Read(p []byte) (int, error) {
	n, err := b.content.Read(p)
	if err != nil {
		b.finish(err == io.EOF)
	}
	return n, err
}

func (b *directBody) Close() error {
	b.finish(false)
	return nil
}

func (b *directBody) finish(isComplete bool) {
	if !b.detach() {
		return
	}
	if isComplete && b.keepsAlive {
		b.client.putIdle(b.conn)
	} else {
		b.conn.Close()
	}
}
