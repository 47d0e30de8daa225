package edgeproxy

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// sniRouter is the HTTPS listener. It reads each connection's ClientHello before handing the connection to the server.
// If this node may not terminate TLS for the host, the connection is passed through instead (passthrough.go).
//
// Accept starts an accept loop, and one goroutine per connection that runs until the handoff or the end of the
// passthrough. Close stops the loop and the goroutines still waiting for a ClientHello. wg tracks all of them.
type sniRouter struct {
	net.Listener
	p     *Proxy
	limit time.Duration // timeout for the ClientHello

	start  sync.Once
	routed chan net.Conn // never closed
	gone   atomic.Bool   // accepting has stopped
	failed chan error    // errors from the underlying Accept; never closed
	ctx    context.Context
	stop   context.CancelFunc
	wg     sync.WaitGroup
}

func newSNIRouter(l net.Listener, p *Proxy) *sniRouter {
	s := &sniRouter{Listener: l, p: p, limit: headerTimeout, routed: make(chan net.Conn), failed: make(chan error)}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Accept returns the next connection whose TLS this node terminates.
func (s *sniRouter) Accept() (net.Conn, error) {
	s.start.Do(func() { s.wg.Go(s.accept) })
	select {
	case c := <-s.routed:
		return c, nil
	case err := <-s.failed:
		return nil, err
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (s *sniRouter) accept() {
	for {
		conn, err := s.Listener.Accept()
		switch {
		case err == nil:
			s.wg.Go(func() { s.route(conn) })
		case s.gone.Load():
			return
		default:
			select { // block until the server takes the error, so that its backoff applies
			case s.failed <- err:
			case <-s.ctx.Done():
				return
			}
		}
	}
}

func (s *sniRouter) route(c net.Conn) {
	c.RemoteAddr() // consumes the PROXY header, which precedes the ClientHello
	_ = c.SetReadDeadline(time.Now().Add(s.limit))
	watch := context.AfterFunc(s.ctx, func() { c.Close() })
	host, read, ok, err := conn.ReadHello(c)
	if !watch() || err != nil {
		c.Close()
		return
	}
	_ = c.SetReadDeadline(time.Time{})
	if ok && s.p.passThroughIfExcluded(c, canonicalHost(host), read) {
		return
	}
	select { // crypto/tls also handles input that is not a ClientHello
	case s.routed <- &conn.Peeked{Conn: c, First: read}:
	case <-s.ctx.Done():
		c.Close()
	}
}

// stopAccepting closes the socket. Accept still returns pending connections whose ClientHello arrives before Close.
func (s *sniRouter) stopAccepting() {
	s.gone.Store(true)
	_ = s.Listener.Close() // Close reports any error
}

// Close stops accepting connections. Passthrough connections stay open.
func (s *sniRouter) Close() error {
	s.gone.Store(true)
	s.stop()
	return s.Listener.Close()
}
