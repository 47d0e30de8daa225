package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/perigee-edge/perigee/internal/sys/flow"
)

// outOfFilesBackoff is how long Accept sleeps when the process is out of file descriptors.
const outOfFilesBackoff = 100 * time.Millisecond

// proxyHeaderTimeout is the timeout for a PROXY header, which load balancers send immediately.
const proxyHeaderTimeout = 5 * time.Second

// Listener accepts TCP connections from clients and enforces connection limits. For connections from a load balancer,
// it reads the client address from a mandatory PROXY header (version 1 or 2).
type Listener struct {
	net.Listener
	Limiter *Limiter
	Refused *Refusals
	Measure func(client netip.Addr, rtt time.Duration)
	Proxies []netip.Prefix  // load balancers, which must send a PROXY header
	Life    context.Context // canceling it closes lingering connections
}

// Accept returns the next connection. Connections over the limits are closed without a response.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if isOutOfFiles(err) {
			l.Refused.logOutOfFiles(err)
			time.Sleep(outOfFilesBackoff)
			continue
		}
		if err != nil {
			return nil, err
		}
		if !l.Limiter.Enter() {
			l.Refused.Full(l.Limiter.Most)
			conn.Close()
			continue
		}
		flow.LimitUnsent(conn)
		c := &Conn{Conn: conn, Limiter: l.Limiter, Refused: l.Refused, Measure: l.Measure, Life: l.Life}
		from := AddrOf(conn.RemoteAddr())
		if Within(l.Proxies, from) {
			c.behindLoadBalancer = true
			c.Conn = proxyproto.NewConn(conn, proxyproto.WithPolicy(proxyproto.REQUIRE), proxyproto.SetReadHeaderTimeout(proxyHeaderTimeout))
			return c, nil
		}
		if c.Count(from) {
			return c, nil
		}
	}
}

// Conn is a client connection that counts towards the connection limits.
type Conn struct {
	net.Conn
	Limiter            *Limiter
	Refused            *Refusals
	Measure            func(client netip.Addr, rtt time.Duration) // optional; receives the RTT on Close
	behindLoadBalancer bool                                       // the connection comes from a load balancer and starts with a PROXY header
	countOnce          sync.Once                                  // counts the connection once the PROXY header is read
	Life               context.Context                            // canceling it stops a lingering Close
	lingerOnClose      atomic.Bool                                // the client is still uploading after the response
	response           pendingResponse
	records            recordBatch

	mu                       sync.Mutex // guards the rest
	clientPrefix             netip.Prefix
	countedTowardClientLimit bool // counted towards the limit for clientPrefix
	closed                   bool
}

// Of returns the Conn underlying c, or nil if there is none.
func Of(c net.Conn) *Conn {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	if r, ok := c.(*Peeked); ok {
		c = r.Conn
	}
	f, _ := c.(*Conn)
	return f
}

// RemoteAddr returns the client's address. Behind a load balancer, the first call reads the PROXY header and counts the
// connection. That may block, but net/http makes the call on the connection's own goroutine.
func (c *Conn) RemoteAddr() net.Addr {
	addr := c.Conn.RemoteAddr()
	if c.behindLoadBalancer {
		c.countOnce.Do(func() { c.Count(AddrOf(addr)) })
	}
	return addr
}

// Read reads client data after any PROXY header. A one-byte read is the background read with which net/http detects
// disconnects while a handler runs.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == io.EOF && len(b) == 1 {
		err = c.handleHalfClose()
	}
	if c.behindLoadBalancer && errors.Is(err, proxyproto.ErrNoProxyProtocol) {
		c.Refused.logMissingProxyHeader(c.Conn.RemoteAddr())
	}
	return n, err
}

// Write sends to the client, or adds to the current batch.
func (c *Conn) Write(b []byte) (int, error) {
	switch taken, err := c.records.add(b); {
	case err != nil:
		return 0, err
	case taken:
		return len(b), nil
	}
	return c.response.write(c.Conn, b)
}

// Count counts the connection towards its client's limit. If the limit is reached, it closes the connection and returns
// false.
func (c *Conn) Count(a netip.Addr) bool {
	c.mu.Lock()
	if !c.closed {
		c.clientPrefix = ClientOf(a)
		c.countedTowardClientLimit = c.Limiter.EnterClient(c.clientPrefix)
	}
	counted := c.countedTowardClientLimit
	c.mu.Unlock()
	if !counted {
		c.Refused.Crowded(c.clientPrefix, c.Limiter.PerClient)
		c.Close()
	}
	return counted
}

// Close closes the connection and releases its slot. If the client is still uploading, Close first lingers so that the
// client can read the response. A second call closes immediately.
func (c *Conn) Close() error {
	if c.lingerOnClose.Swap(false) {
		lingeringClose(c.Life, c.Conn)
	}
	c.mu.Lock()
	if !c.closed {
		c.closed = true
		c.Limiter.Leave()
		if c.countedTowardClientLimit {
			c.Limiter.LeaveClient(c.clientPrefix)
			if rtt := tcpRTT(c.Conn); rtt > 0 && c.Measure != nil {
				c.Measure(AddrOf(c.Conn.RemoteAddr()), rtt)
			}
		}
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

// Reset aborts an HTTP/1 connection with a TCP reset and no TLS close_notify.
func Reset(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return // a test writer, or a closed connection
	}
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	if t, ok := unwrapConn(conn).(*net.TCPConn); ok {
		_ = t.SetLinger(0) // fails only on closed connections
	}
	_ = conn.Close()
}

// unwrapConn removes all wrappers from a client connection.
func unwrapConn(c net.Conn) net.Conn {
	for {
		switch outer := c.(type) {
		case *Peeked:
			c = outer.Conn
		case *Conn:
			c = outer.Conn
		case *proxyproto.Conn:
			c = outer.Raw()
		default:
			return c
		}
	}
}

// Within reports whether an address is in one of the networks.
func Within(networks []netip.Prefix, a netip.Addr) bool {
	for _, n := range networks {
		if n.Contains(a) {
			return true
		}
	}
	return false
}
