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
	p                  *Proxy
	clientHelloTimeout time.Duration // timeout for the ClientHello

	startOnce  sync.Once
	conns      chan net.Conn // connections waiting for Accept; the channel is never closed
	closed     atomic.Bool   // accepting has stopped
	acceptErrs chan error    // errors from the underlying Accept; never closed
	ctx        context.Context
	stop       context.CancelFunc
	wg         sync.WaitGroup
}

func newSNIRouter(l net.Listener, p *Proxy) *sniRouter {
	s := &sniRouter{
		Listener:           l,
		p:                  p,
		clientHelloTimeout: headerTimeout,
		conns:              make(chan net.Conn),
		acceptErrs:         make(chan error),
	}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Accept returns the next connection whose TLS this node terminates.
func (s *sniRouter) Accept() (net.Conn, error) {
	s.startOnce.Do(func() { s.wg.Go(s.acceptLoop) })
	select {
	case c := <-s.conns:
		return c, nil
	case err := <-s.acceptErrs:
		return nil, err
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (s *sniRouter) acceptLoop() {
	for {
		conn, err := s.Listener.Accept()
		switch {
		case err == nil:
			s.wg.Go(func() { s.route(conn) })
		case s.closed.Load():
			return
		default:
			select { // block until the server takes the error, so that its backoff applies
			case s.acceptErrs <- err:
			case <-s.ctx.Done():
				return
			}
		}
	}
}

func (s *sniRouter) route(c net.Conn) {
	c.RemoteAddr() // consumes the PROXY header, which precedes the ClientHello
	_ = c.SetReadDeadline(time.Now().Add(s.clientHelloTimeout))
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
	case s.conns <- &conn.Peeked{Conn: c, First: read}:
	case <-s.ctx.Done():
		c.Close()
	}
}

// stopAccepting closes the socket. Accept still returns pending connections whose ClientHello arrives before Close.
func (s *sniRouter) stopAccepting() {
	s.closed.Store(true)
	_ = s.Listener.Close() // Close reports any error
}

// Close stops accepting connections. Passthrough connections stay open.
func (s *sniRouter) Close() error {
	s.closed.Store(true)
	s.stop()
	return s.Listener.Close()
}
