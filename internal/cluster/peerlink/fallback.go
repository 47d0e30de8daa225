package peerlink

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	// tcpFallbackDelay is how long UDP is tried before TCP is tried in parallel. It exceeds most round-trip times, but
	// is far enough below the membership protocol's 500 ms timeout that a stream probe can succeed over TCP.
	tcpFallbackDelay = 200 * time.Millisecond

	maxUDPBackoff    = time.Minute      // maximum delay before retrying UDP after repeated failures or flapping
	fallbackStateTTL = 10 * time.Minute // how long UDP must work before a peer's failure history is dropped
)

// fallbackState is the fallback state of a peer that was recently unreachable over UDP. Peers without such state use
// UDP.
type fallbackState struct {
	useTCP        bool          // the peer is currently unreachable over UDP
	tunnel        *tunnel       // most recent tunnel; may be closed
	dialingTunnel bool          // a tunnel is being opened for packets
	udpBackoff    time.Duration // current backoff between UDP attempts
	retryAt       time.Time     // time of the next UDP attempt if useTCP is set, otherwise when this entry expires
	stopWatch     func()        // ends watchUDP; may be nil
}

// fallbackTable records which peers need the TCP fallback. It is safe for concurrent use.
type fallbackTable struct {
	initialBackoff time.Duration // initial backoff before retrying UDP
	anyPeerUsesTCP atomic.Bool   // some peer uses TCP; lookups skip the lock when false

	mu     sync.Mutex // guards byAddr
	byAddr map[netip.AddrPort]*fallbackState
}

// tunnel returns the live tunnel to addr, if any, and whether addr needs the TCP fallback.
func (p *fallbackTable) tunnel(addr netip.AddrPort) (t *tunnel, tcp bool) {
	if !p.anyPeerUsesTCP.Load() {
		return nil, false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.byAddr[addr]
	if q == nil || !q.useTCP {
		return nil, false
	}
	if q.tunnel == nil || !q.tunnel.alive() {
		return nil, true
	}
	return q.tunnel, true
}

// markUDPBlocked records that addr is reachable through t but not over UDP. It reports whether the state changed.
func (p *fallbackTable) markUDPBlocked(addr netip.AddrPort, t *tunnel, now time.Time) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.byAddr[addr]
	if q == nil {
		q = &fallbackState{}
		p.byAddr[addr] = q
	}
	q.tunnel = t
	if q.useTCP {
		return false
	}
	p.anyPeerUsesTCP.Store(true)
	q.useTCP, q.udpBackoff = true, backoff.Next(q.udpBackoff, p.initialBackoff, maxUDPBackoff)
	q.retryAt = now.Add(q.udpBackoff)
	return true
}

// markUDPReachable records that addr is reachable over UDP. It reports whether the state changed.
func (p *fallbackTable) markUDPReachable(addr netip.AddrPort, now time.Time) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.byAddr[addr]
	if q == nil || !q.useTCP {
		return false
	}
	q.endWatch()
	q.useTCP, q.retryAt = false, now.Add(fallbackStateTTL)
	p.refreshAnyPeerUsesTCP()
	return true
}

// dueForUDPRetry returns the addresses that are due for a UDP retry, and deletes expired entries.
func (p *fallbackTable) dueForUDPRetry(now time.Time) (addrs []netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for addr, q := range p.byAddr {
		switch {
		case now.Before(q.retryAt):
		case q.useTCP:
			q.retryAt = now.Add(maxUDPBackoff) // avoids a second attempt while this one runs
			addrs = append(addrs, addr)
		default:
			delete(p.byAddr, addr)
		}
	}
	return addrs
}

// recordFailedUDPRetry records a failed UDP retry. If the tunnel is also down, it deletes the entry.
func (p *fallbackTable) recordFailedUDPRetry(addr netip.AddrPort, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.byAddr[addr]
	if q == nil || !q.useTCP {
		return
	}
	if q.tunnel == nil || !q.tunnel.alive() {
		q.endWatch()
		delete(p.byAddr, addr)
		p.refreshAnyPeerUsesTCP()
		return
	}
	q.udpBackoff = backoff.Next(q.udpBackoff, p.initialBackoff, maxUDPBackoff)
	q.retryAt = now.Add(q.udpBackoff)
}

// retryUDPSoon schedules an early UDP retry after an inbound UDP connection from addr. That connection does not prove
// that we can dial addr, because many firewalls allow only replies.
func (p *fallbackTable) retryUDPSoon(addr netip.AddrPort, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q := p.byAddr[addr]; q != nil && q.useTCP {
		q.retryAt = now
	}
}

// refreshAnyPeerUsesTCP clears p.anyPeerUsesTCP if no peer uses TCP. The caller must hold mu.
func (p *fallbackTable) refreshAnyPeerUsesTCP() {
	for _, q := range p.byAddr {
		if q.useTCP {
			return
		}
	}
	p.anyPeerUsesTCP.Store(false)
}

// beginTunnelDial reports whether the caller should open a tunnel to addr for membership packets. If so, the caller
// must call endTunnelDial afterwards.
func (p *fallbackTable) beginTunnelDial(addr netip.AddrPort) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.byAddr[addr]
	if q == nil || q.dialingTunnel {
		return false
	}
	q.dialingTunnel = true
	return true
}

func (p *fallbackTable) endTunnelDial(addr netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q := p.byAddr[addr]; q != nil {
		q.dialingTunnel = false
	}
}

// connect dials a node over UDP, falling back to TCP, and remembers which transport worked. rtt is 0 if unknown.
func (l *Link) connect(ctx context.Context, addr netip.AddrPort, conf *tls.Config, quicConf *quic.Config, rtt time.Duration) (*quic.Conn, error) {
	if l.cfg.TCP == nil {
		return l.connectUDP(ctx, addr, conf, quicConf)
	}
	first, second := overUDP, overTCP
	if _, tcp := l.tcpFallbacks.tunnel(addr); tcp {
		first, second = overTCP, overUDP
	}
	q, on, err := raceTransports(ctx, first, second, map[transportKind]dialFunc{
		overUDP: func(ctx context.Context) (*quic.Conn, error) { return l.connectUDP(ctx, addr, conf, quicConf) },
		overTCP: func(ctx context.Context) (*quic.Conn, error) { return l.connectTCP(ctx, addr, conf, quicConf) },
	}, max(tcpFallbackDelay, 2*rtt)+l.starvation.slack())
	switch {
	case err != nil:
		return nil, err
	case on == overTCP:
		l.switchPeerToTCP(addr, tunnelOf(q))
	default:
		l.switchPeerToUDP(addr)
	}
	return q, nil
}

func (l *Link) connectUDP(ctx context.Context, addr netip.AddrPort, conf *tls.Config, quicConf *quic.Config) (*quic.Conn, error) {
	return l.udpTransport.Dial(ctx, net.UDPAddrFromAddrPort(addr), conf, quicConf)
}

// connectTCP dials through the peer's tunnel, opening one if needed. It retires the tunnel if the dial fails.
func (l *Link) connectTCP(ctx context.Context, addr netip.AddrPort, conf *tls.Config, quicConf *quic.Config) (*quic.Conn, error) {
	t, err := l.tunnelTo(ctx, addr)
	if err != nil {
		return nil, err
	}
	q, err := l.tcpTransport.Dial(ctx, t, conf, tunnelQUICConfig(quicConf))
	if err != nil {
		t.retired.Store(true)
	}
	return q, err
}

// tunnelDial is a tunnel dial in progress. Read its results only after done is closed.
type tunnelDial struct {
	done   chan struct{} // closed when the dial succeeds or fails
	tunnel *tunnel
	err    error
}

// tunnelTo returns the tunnel to a peer, opening one if needed. Concurrent callers share one dial, which continues even
// if they cancel.
func (l *Link) tunnelTo(ctx context.Context, addr netip.AddrPort) (*tunnel, error) {
	if t, _ := l.tcpFallbacks.tunnel(addr); t != nil {
		return t, nil
	}
	l.tunnelsMu.Lock()
	o := l.tunnelDials[addr]
	if o == nil {
		o = &tunnelDial{done: make(chan struct{})}
		l.tunnelDials[addr] = o
		if !l.spawn(func() { l.dialPendingTunnel(o, addr) }) {
			o.err = ErrClosed
			delete(l.tunnelDials, addr)
			close(o.done)
		}
	}
	l.tunnelsMu.Unlock()
	select {
	case <-o.done:
		return o.tunnel, o.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (l *Link) dialPendingTunnel(o *tunnelDial, addr netip.AddrPort) {
	ctx, cancel := context.WithTimeout(l.runCtx, l.cfg.DialTimeout+l.starvation.slack())
	defer cancel()
	o.tunnel, o.err = openTunnel(ctx, l.tunnelSocket, addr, l.cfg.Identity.PeerClientTLS(ALPNControl, "", l.cfg.Allow))
	if o.err == nil {
		o.err = l.runTunnel(o.tunnel)
	}
	l.tunnelsMu.Lock()
	delete(l.tunnelDials, addr)
	l.tunnelsMu.Unlock()
	close(o.done)
}

// tunnelQUICConfig returns a copy of q for tunneled connections, which always use the maximum packet size.
func tunnelQUICConfig(q *quic.Config) *quic.Config {
	q = q.Clone()
	q.InitialPacketSize = MaxPacket
	return q
}

// tunnelOf returns the tunnel that carries a connection, nil for UDP.
func tunnelOf(q *quic.Conn) *tunnel {
	t, _ := q.RemoteAddr().(*tunnel)
	return t
}

// switchPeerToTCP routes new traffic for a peer through t. Existing UDP connections may still work, so their
// exchanges continue.
func (l *Link) switchPeerToTCP(addr netip.AddrPort, t *tunnel) {
	if !l.tcpFallbacks.markUDPBlocked(addr, t, time.Now()) {
		return
	}
	l.metrics.tcpFallbacks.Inc()
	l.spawn(func() { l.watchUDP(addr) })
	l.log.Info("peer is unreachable over UDP, falling back to TCP", "addr", addr.String())
	for _, c := range l.conns.snapshot() {
		dialedOverUDP := c.outbound && c.remote == addr && tunnelOf(c.quicConn) == nil
		if !dialedOverUDP {
			continue
		}
		c.retireAlone()
		if c.answersDirectPings {
			l.spawn(func() { l.bypassUnlessAnswered(c) })
		}
	}
}

// switchPeerToUDP routes new traffic for a peer over UDP again. In-flight requests finish on their tunnels.
func (l *Link) switchPeerToUDP(addr netip.AddrPort) {
	if !l.tcpFallbacks.markUDPReachable(addr, time.Now()) {
		return
	}
	l.log.Info("peer is reachable over UDP again", "addr", addr.String())
	for _, c := range l.conns.snapshot() {
		if t := tunnelOf(c.quicConn); t != nil && c.outbound && l.tunnelConnectsTo(t, addr) {
			c.retired.Store(true)
		}
	}
}

// tunnelConnectsTo reports whether t is connected to the node at addr.
func (l *Link) tunnelConnectsTo(t *tunnel, addr netip.AddrPort) bool {
	if t.outbound && t.remote == addr {
		return true
	}
	at, ok := l.cfg.Addr(t.claims.ID)
	return ok && at == addr
}

// retryUDP dials over UDP the peers whose backoff has expired, since only a real connection proves that UDP works.
// Successful connections are added to the pool.
func (l *Link) retryUDP() {
	for _, addr := range l.tcpFallbacks.dueForUDPRetry(time.Now()) {
		l.spawn(func() {
			p := l.poolFor(controlPoolKey(addr))
			quicConf := l.outboundQUICConfig(p.key)
			c, err := l.dialWith(p.key, 0, func(ctx context.Context, addr netip.AddrPort, conf *tls.Config) (*quic.Conn, error) {
				return l.connectUDP(ctx, addr, conf, quicConf)
			})
			if err != nil {
				l.tcpFallbacks.recordFailedUDPRetry(addr, time.Now())
				return
			}
			l.switchPeerToUDP(addr)
			l.removeWhenClosed(c, l.addToPools(p, c))
		})
	}
}

// sendViaTunnel sends a membership packet through the peer's tunnel, reopening the tunnel if needed. It returns false
// if the peer uses UDP.
func (l *Link) sendViaTunnel(b []byte, to netip.AddrPort) bool {
	t, tcp := l.tcpFallbacks.tunnel(to)
	switch {
	case t != nil:
		t.send(b)
	case tcp && l.tcpFallbacks.beginTunnelDial(to):
		b = append([]byte(nil), b...)
		if !l.spawn(func() {
			defer l.tcpFallbacks.endTunnelDial(to)
			t, err := l.tunnelTo(l.runCtx, to)
			if err != nil {
				l.log.Debug("cannot open a TCP tunnel for membership packets", "addr", to.String(), "err", err)
				return
			}
			l.switchPeerToTCP(to, t)
			t.send(b)
		}) {
			l.tcpFallbacks.endTunnelDial(to)
		}
	}
	return tcp
}

// TransportTo returns the transport used for new traffic to a node: "udp", "tcp", "relay", "reverse" for a leg that
// the node has opened, or "" if there is no connection.
func (l *Link) TransportTo(id perigee.NodeID) string {
	if kind := l.routes.detourKind(id); kind != "" {
		return kind
	}
	if addr, ok := l.cfg.Addr(id); ok {
		if _, tcp := l.tcpFallbacks.tunnel(addr); tcp {
			return string(overTCP)
		}
	}
	on := ""
	for _, c := range l.conns.connsToNode(id) {
		switch {
		case c.relayed:
		case tunnelOf(c.quicConn) == nil:
			return string(overUDP)
		default:
			on = string(overTCP)
		}
	}
	return on
}
