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

// passthroughListener hands passthrough connections from other gateways to the HTTPS server. They bypass SNI
// routing, so they are never passed through again.
type passthroughListener struct {
	addr  net.Addr
	conns chan net.Conn // connections waiting for Accept; the channel is never closed
	ctx   context.Context
	stop  context.CancelFunc
}

func newPassthroughListener(addr net.Addr) *passthroughListener {
	l := &passthroughListener{addr: addr, conns: make(chan net.Conn)}
	l.ctx, l.stop = context.WithCancel(context.Background())
	return l
}

// Accept returns the next connection.
func (l *passthroughListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close stops Accept. Open connections are not affected.
func (l *passthroughListener) Close() error { l.stop(); return nil }

// Addr returns the address of the HTTPS listener.
func (l *passthroughListener) Addr() net.Addr { return l.addr }

// servePassthrough serves a passthrough connection until it closes. The sending gateway is outside the host's
// residency, and this node must be inside it.
func (p *Proxy) servePassthrough(w hopResponder, r *http.Request) {
	from, client, code := p.admitPassthrough(r)
	if code != "" {
		p.metrics.passthroughIn.WithLabelValues(string(code)).Inc()
		w.Refuse(code, perigee.Load{}, "")
		return
	}
	defer p.peerRequestGate.leave() // entered by admitPassthrough
	c := newPassthroughConn(w, r.Body, client, p.passthroughListener.addr, from)
	front := &conn.Conn{Conn: c, Limiter: p.connLimiter, Refused: p.rejectionLog, Life: p.lifetimeCtx}
	if !front.Count(client.Addr()) {
		p.metrics.passthroughIn.WithLabelValues(string(perigee.RefusedOverloaded)).Inc()
		w.Refuse(perigee.RefusedOverloaded, perigee.Load{}, "")
		return
	}
	p.metrics.passthroughIn.WithLabelValues(passthroughOK).Inc()
	w.Accept(perigee.Load{})
	w.WriteHeader(http.StatusOK)
	if f, ok := w.(http.Flusher); ok {
		f.Flush()
	}
	var pump sync.WaitGroup
	pump.Go(c.copyBodyToPipe)
	defer pump.Wait()
	defer front.Close()
	select {
	case p.passthroughListener.conns <- front:
	case <-p.passthroughListener.ctx.Done():
		return
	case <-r.Context().Done():
		return
	}
	select {
	case <-c.closed:
		// TLS expires the write deadline when it closes. The mesh could then not end the response, and would reset it with all
		// that the client has yet to read.
		_ = c.SetWriteDeadline(time.Now().Add(p.cfg.StallTimeout)) // fails only if the stream has ended
	case <-r.Context().Done():
	}
}

// admitPassthrough validates a passthrough connection against this node's View. It returns the sending node and the
// client address, or a refusal code. On success, the connection has been counted in p.connLimiter and the caller must
// call p.peerRequestGate.leave.
func (p *Proxy) admitPassthrough(r *http.Request) (from perigee.NodeClaims, client netip.AddrPort, code perigee.RefuseCode) {
	v := p.cfg.View()
	if p.cfg.Peer != nil {
		from, _ = p.cfg.Peer(r)
	}
	values := r.Header[headerHopPassthrough]
	if len(values) == 1 {
		client, _ = netip.ParseAddrPort(values[0])
	}

	host := canonicalHost(r.Host)
	_, mine := p.mayTerminateTLS(v, host)
	fromPeer := from.ID != "" && from.ID != p.cfg.Self
	switch {
	case !fromPeer || !client.IsValid() || !mine:
		p.log.Warn("rejected a TLS passthrough connection that is not allowed", "peer", from.ID, "host", truncateForDisplay(host))
		return from, client, perigee.RefusedNotAllowed
	case p.passthroughListener == nil || !v.Desired.HasHost(host):
		return from, client, perigee.RefusedNotHere
	case p.draining.Load():
		return from, client, perigee.RefusedDraining
	case !p.connLimiter.Enter():
		p.rejectionLog.Full(p.connLimiter.Most)
		return from, client, perigee.RefusedOverloaded
	case !p.peerRequestGate.enter():
		p.connLimiter.Leave()
		return from, client, perigee.RefusedDraining
	}
	return from, client, ""
}

// passthroughConn is a passthrough connection: a net.Conn that reads from a request body and writes to its response.
type passthroughConn struct {
	net.Conn   // read end of a pipe, which provides read deadlines
	pipeWriter net.Conn
	w          hopResponder
	body       io.ReadCloser
	clientAddr net.Addr
	localAddr  net.Addr
	sender     perigee.NodeClaims

	once   sync.Once
	closed chan struct{} // closed by Close
}

func newPassthroughConn(w hopResponder, body io.ReadCloser, client netip.AddrPort, local net.Addr, from perigee.NodeClaims) *passthroughConn {
	c := &passthroughConn{
		w:          w,
		body:       body,
		clientAddr: net.TCPAddrFromAddrPort(client),
		localAddr:  local,
		sender:     from,
		closed:     make(chan struct{}),
	}
	c.Conn, c.pipeWriter = net.Pipe()
	return c
}

// copyBodyToPipe copies the request body into the pipe until either is closed.
func (c *passthroughConn) copyBodyToPipe() {
	_, _ = io.Copy(c.pipeWriter, c.body) // errors look like EOF here, but TLS detects truncation
	c.pipeWriter.Close()
}

// Write sends to the client.
func (c *passthroughConn) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	if err == nil {
		err = http.NewResponseController(c.w).Flush()
	}
	return n, err
}

// Close closes the connection. Data already written still reaches the client.
func (c *passthroughConn) Close() error {
	c.once.Do(func() {
		close(c.closed)
		_ = c.Conn.Close() // closing a pipe never fails
		_ = c.body.Close()
	})
	return nil
}

// LocalAddr returns the address of this node's HTTPS listener.
func (c *passthroughConn) LocalAddr() net.Addr { return c.localAddr }

// RemoteAddr returns the client's address, as the other gateway saw it.
func (c *passthroughConn) RemoteAddr() net.Addr { return c.clientAddr }

// SetDeadline implements net.Conn.
func (c *passthroughConn) SetDeadline(t time.Time) error {
	_ = c.SetWriteDeadline(t)
	return c.SetReadDeadline(t)
}

// SetWriteDeadline implements net.Conn.
func (c *passthroughConn) SetWriteDeadline(t time.Time) error {
	return http.NewResponseController(c.w).SetWriteDeadline(t)
}

// passthroughSender returns the gateway that tunneled the TLS connection to this node, if any.
func passthroughSender(c *conn.Conn) (perigee.NodeClaims, bool) {
	if c != nil {
		if passed, ok := c.Conn.(*passthroughConn); ok {
			return passed.sender, true
		}
	}
	return perigee.NodeClaims{}, false
}
