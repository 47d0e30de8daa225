package edgeproxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// passedListener hands passthrough connections from other gateways to the HTTPS server. They bypass SNI routing, so
// they are never passed through again.
type passedListener struct {
	addr  net.Addr
	conns chan net.Conn // never closed
	ctx   context.Context
	stop  context.CancelFunc
}

func newPassedListener(addr net.Addr) *passedListener {
	l := &passedListener{addr: addr, conns: make(chan net.Conn)}
	l.ctx, l.stop = context.WithCancel(context.Background())
	return l
}

// Accept returns the next connection.
func (l *passedListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close stops Accept. Open connections are not affected.
func (l *passedListener) Close() error { l.stop(); return nil }

// Addr returns the address of the HTTPS listener.
func (l *passedListener) Addr() net.Addr { return l.addr }

// servePass serves a passthrough connection until it closes. The sending gateway is outside the host's residency, and
// this node must be inside it.
func (p *Proxy) servePass(w hopResponder, r *http.Request) {
	from, client, code := p.admitPassthrough(r)
	if code != "" {
		p.metrics.taken.WithLabelValues(string(code)).Inc()
		w.Refuse(code, perigee.Load{}, "")
		return
	}
	defer p.hops.leave() // entered by admitPassthrough
	c := newPassedConn(w, r.Body, client, p.passed.addr, from)
	front := &conn.Conn{Conn: c, Limiter: p.connLimiter, Refused: p.refused, Life: p.life}
	if !front.Count(client.Addr()) {
		p.metrics.taken.WithLabelValues(string(perigee.RefusedOverloaded)).Inc()
		w.Refuse(perigee.RefusedOverloaded, perigee.Load{}, "")
		return
	}
	p.metrics.taken.WithLabelValues(passedOn).Inc()
	w.Accept(perigee.Load{})
	w.WriteHeader(http.StatusOK)
	if f, ok := w.(http.Flusher); ok {
		f.Flush()
	}
	var pump sync.WaitGroup
	pump.Go(c.pump)
	defer pump.Wait()
	defer front.Close()
	select {
	case p.passed.conns <- front:
	case <-p.passed.ctx.Done():
		return
	case <-r.Context().Done():
		return
	}
	select {
	case <-c.closed:
	case <-r.Context().Done():
	}
}

// admitPassthrough validates a passthrough connection against this node's View. It returns the sending node and the
// client address, or a refusal code. On success, the connection has been counted in p.connLimiter and the caller must
// call p.hops.leave.
func (p *Proxy) admitPassthrough(r *http.Request) (from perigee.NodeClaims, client netip.AddrPort, code perigee.RefuseCode) {
	v := p.cfg.View()
	if p.cfg.Peer != nil {
		from, _ = p.cfg.Peer(r)
	}
	said := r.Header[hopPass]
	if len(said) == 1 {
		client, _ = netip.ParseAddrPort(said[0])
	}
	host := canonicalHost(r.Host)
	_, mine := p.terminates(v, host)
	switch {
	case from.ID == "" || from.ID == p.cfg.Self || !client.IsValid() || !mine:
		p.log.Warn("rejected a passthrough connection that is not allowed", "peer", from.ID, "host", shorten(host))
		return from, client, perigee.RefusedNotAllowed
	case p.passed == nil || !v.Desired.HasHost(host):
		return from, client, perigee.RefusedNotHere
	case p.draining.Load():
		return from, client, perigee.RefusedDraining
	case !p.connLimiter.Enter():
		p.refused.Full(p.connLimiter.Most)
		return from, client, perigee.RefusedOverloaded
	case !p.hops.enter():
		p.connLimiter.Leave()
		return from, client, perigee.RefusedDraining
	}
	return from, client, ""
}

// passedConn is a passthrough connection: a net.Conn that reads from a request body and writes to its response.
type passedConn struct {
	net.Conn // read end of a pipe, which provides read deadlines
	far      net.Conn
	w        hopResponder
	body     io.ReadCloser
	client   net.Addr
	local    net.Addr
	from     perigee.NodeClaims

	once   sync.Once
	closed chan struct{} // closed by Close
}

func newPassedConn(w hopResponder, body io.ReadCloser, client netip.AddrPort, local net.Addr, from perigee.NodeClaims) *passedConn {
	c := &passedConn{w: w, body: body, client: net.TCPAddrFromAddrPort(client), local: local, from: from, closed: make(chan struct{})}
	c.Conn, c.far = net.Pipe()
	return c
}

// pump copies the request body into the pipe until either is closed.
func (c *passedConn) pump() {
	_, _ = io.Copy(c.far, c.body) // errors look like EOF here, but TLS detects truncation
	c.far.Close()
}

// Write sends to the client.
func (c *passedConn) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	if err == nil {
		err = http.NewResponseController(c.w).Flush()
	}
	return n, err
}

// Close closes the connection. Data already written still reaches the client.
func (c *passedConn) Close() error {
	c.once.Do(func() {
		close(c.closed)
		_ = c.Conn.Close() // closing a pipe never fails
		_ = c.body.Close()
	})
	return nil
}

// LocalAddr returns where this node serves HTTPS.
func (c *passedConn) LocalAddr() net.Addr { return c.local }

// RemoteAddr returns the client's address, as the other gateway saw it.
func (c *passedConn) RemoteAddr() net.Addr { return c.client }

// SetDeadline implements net.Conn.
func (c *passedConn) SetDeadline(t time.Time) error {
	_ = c.SetWriteDeadline(t)
	return c.SetReadDeadline(t)
}

// SetWriteDeadline implements net.Conn.
func (c *passedConn) SetWriteDeadline(t time.Time) error {
	return http.NewResponseController(c.w).SetWriteDeadline(t)
}

// passedBy returns the gateway that passed the connection on to this one, if one did.
func passedBy(c *conn.Conn) (perigee.NodeClaims, bool) {
	if c != nil {
		if passed, ok := c.Conn.(*passedConn); ok {
			return passed.from, true
		}
	}
	return perigee.NodeClaims{}, false
}
