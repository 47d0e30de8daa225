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
)

const (
	// headStart is how long UDP is tried before TCP is tried in parallel. It exceeds most round-trip times, but is far
	// enough below the membership protocol's 500 ms timeout that a stream probe can succeed over TCP.
	headStart = 200 * time.Millisecond

	maxUDPBackoff = time.Minute      // maximum delay before retrying UDP after repeated failures or flapping
	pathExpiry    = 10 * time.Minute // how long UDP must work before a peer's failure history is dropped
)

// path is the fallback state of a peer that was recently unreachable over UDP. Peers without a path use UDP.
type path struct {
	tcp     bool          // the peer is currently unreachable over UDP
	tunnel  *tunnel       // most recent tunnel; may be closed
	opening bool          // a tunnel is being opened for packets
	hold    time.Duration // current backoff between UDP attempts
	next    time.Time     // time of the next UDP attempt if tcp is set, otherwise when this entry expires
}

// paths records which peers need the TCP fallback. It is safe for concurrent use.
type paths struct {
	first time.Duration // initial backoff before retrying UDP
	any   atomic.Bool   // some peer uses TCP; lookups skip the lock when false

	mu sync.Mutex // guards m
	m  map[netip.AddrPort]*path
}

// tunnel returns the live tunnel to addr, if any, and whether addr needs the TCP fallback.
func (p *paths) tunnel(addr netip.AddrPort) (t *tunnel, tcp bool) {
	if !p.any.Load() {
		return nil, false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.m[addr]
	if q == nil || !q.tcp {
		return nil, false
	}
	if q.tunnel == nil || !q.tunnel.alive() {
		return nil, true
	}
	return q.tunnel, true
}

// blocked records that addr is reachable through t but not over UDP. It reports whether the state changed.
func (p *paths) blocked(addr netip.AddrPort, t *tunnel, now time.Time) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.m[addr]
	if q == nil {
		q = &path{}
		p.m[addr] = q
	}
	q.tunnel = t
	if q.tcp {
		return false
	}
	p.any.Store(true)
	q.tcp, q.hold = true, min(max(p.first, 2*q.hold), maxUDPBackoff)
	q.next = now.Add(q.hold)
	return true
}

// open records that addr is reachable over UDP. It reports whether the state changed.
func (p *paths) open(addr netip.AddrPort, now time.Time) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.m[addr]
	if q == nil || !q.tcp {
		return false
	}
	q.tcp, q.next = false, now.Add(pathExpiry)
	p.count()
	return true
}

// due returns the addresses that are due for a UDP retry, and deletes expired entries.
func (p *paths) due(now time.Time) (addrs []netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for addr, q := range p.m {
		switch {
		case now.Before(q.next):
		case q.tcp:
			q.next = now.Add(maxUDPBackoff) // avoids a second attempt while this one runs
			addrs = append(addrs, addr)
		default:
			delete(p.m, addr)
		}
	}
	return addrs
}

// stillBlocked records a failed UDP retry. If the tunnel is also down, it deletes the entry.
func (p *paths) stillBlocked(addr netip.AddrPort, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.m[addr]
	if q == nil || !q.tcp {
		return
	}
	if q.tunnel == nil || !q.tunnel.alive() {
		delete(p.m, addr)
		p.count()
		return
	}
	q.hold = min(2*q.hold, maxUDPBackoff)
	q.next = now.Add(q.hold)
}

// hint schedules an early UDP retry after an inbound UDP connection from addr. That connection does not prove that we
// can dial addr, because many firewalls allow only replies.
func (p *paths) hint(addr netip.AddrPort, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q := p.m[addr]; q != nil && q.tcp {
		q.next = now
	}
}

// count clears p.any if no peer uses TCP. The caller must hold mu.
func (p *paths) count() {
	for _, q := range p.m {
		if q.tcp {
			return
		}
	}
	p.any.Store(false)
}

// opening reports whether the caller should open a tunnel to addr for membership packets. If so, the caller must call
// opened afterwards.
func (p *paths) opening(addr netip.AddrPort) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.m[addr]
	if q == nil || q.opening {
		return false
	}
	q.opening = true
	return true
}

func (p *paths) opened(addr netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q := p.m[addr]; q != nil {
		q.opening = false
	}
}

// connect dials a node over UDP, falling back to TCP, and remembers which transport worked. rtt is 0 if unknown.
func (l *Link) connect(ctx context.Context, addr netip.AddrPort, conf *tls.Config, rtt time.Duration) (*quic.Conn, error) {
	if l.cfg.TCP == nil {
		return l.connectUDP(ctx, addr, conf)
	}
	first, second := overUDP, overTCP
	if _, tcp := l.paths.tunnel(addr); tcp {
		first, second = overTCP, overUDP
	}
	q, on, err := race(ctx, first, second, map[transportKind]attempt{
		overUDP: func(ctx context.Context) (*quic.Conn, error) { return l.connectUDP(ctx, addr, conf) },
		overTCP: func(ctx context.Context) (*quic.Conn, error) { return l.connectTCP(ctx, addr, conf) },
	}, max(headStart, 2*rtt))
	switch {
	case err != nil:
		return nil, err
	case on == overTCP:
		l.useTCP(addr, tunnelOf(q))
	default:
		l.useUDP(addr)
	}
	return q, nil
}

func (l *Link) connectUDP(ctx context.Context, addr netip.AddrPort, conf *tls.Config) (*quic.Conn, error) {
	return l.tr.Dial(ctx, net.UDPAddrFromAddrPort(addr), conf, l.outboundQUIC)
}

// connectTCP dials through the peer's tunnel, opening one if needed. It retires the tunnel if the dial fails.
func (l *Link) connectTCP(ctx context.Context, addr netip.AddrPort, conf *tls.Config) (*quic.Conn, error) {
	t, err := l.tunnelTo(ctx, addr)
	if err != nil {
		return nil, err
	}
	q, err := l.tcp.Dial(ctx, t, conf, tunnelQUIC(l.outboundQUIC))
	if err != nil {
		t.retired.Store(true)
	}
	return q, err
}

// opening is a tunnel dial in progress. Read its results only after done is closed.
type opening struct {
	done   chan struct{} // closed when it is open or has failed
	tunnel *tunnel
	err    error
}

// tunnelTo returns the tunnel to a peer, opening one if needed. Concurrent callers share one dial, which continues even
// if they cancel.
func (l *Link) tunnelTo(ctx context.Context, addr netip.AddrPort) (*tunnel, error) {
	if t, _ := l.paths.tunnel(addr); t != nil {
		return t, nil
	}
	l.tunnelsMu.Lock()
	o := l.openings[addr]
	if o == nil {
		o = &opening{done: make(chan struct{})}
		l.openings[addr] = o
		if !l.spawn(func() { l.dialPendingTunnel(o, addr) }) {
			o.err = ErrClosed
			delete(l.openings, addr)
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

func (l *Link) dialPendingTunnel(o *opening, addr netip.AddrPort) {
	ctx, cancel := context.WithTimeout(l.life, l.cfg.DialTimeout)
	defer cancel()
	o.tunnel, o.err = openTunnel(ctx, l.tunnels, addr, l.cfg.Identity.PeerClientTLS(ALPNControl, "", l.cfg.Allow))
	if o.err == nil {
		o.err = l.runTunnel(o.tunnel)
	}
	l.tunnelsMu.Lock()
	delete(l.openings, addr)
	l.tunnelsMu.Unlock()
	close(o.done)
}

// tunnelQUIC returns a copy of q for tunneled connections, which always use the maximum packet size.
func tunnelQUIC(q *quic.Config) *quic.Config {
	q = q.Clone()
	q.InitialPacketSize, q.DisablePathMTUDiscovery = MaxPacket, true
	return q
}

// tunnelOf returns the tunnel that carries a connection, nil for UDP.
func tunnelOf(q *quic.Conn) *tunnel {
	t, _ := q.RemoteAddr().(*tunnel)
	return t
}

// useTCP routes new traffic for a peer through t. Existing UDP connections may still work, so they are closed only if a
// keep-alive goes unanswered.
func (l *Link) useTCP(addr netip.AddrPort, t *tunnel) {
	if !l.paths.blocked(addr, t, time.Now()) {
		return
	}
	l.met.fallbacks.Inc()
	l.log.Info("peer is unreachable over UDP, falling back to TCP", "addr", addr.String())
	for _, c := range l.conns.snapshot() {
		if c.outbound && c.remote == addr && tunnelOf(c.q) == nil && c.retire() {
			l.closeIfSilent(c, c.packets(), l.cfg.KeepAlive+suspectGrace)
		}
	}
}

// useUDP routes new traffic for a peer over UDP again. In-flight requests finish on their tunnels.
func (l *Link) useUDP(addr netip.AddrPort) {
	if !l.paths.open(addr, time.Now()) {
		return
	}
	l.log.Info("peer is reachable over UDP again", "addr", addr.String())
	for _, c := range l.conns.snapshot() {
		if t := tunnelOf(c.q); t != nil && c.outbound && l.leadsTo(t, addr) {
			c.retired.Store(true)
		}
	}
}

// leadsTo reports whether t is connected to the node at addr.
func (l *Link) leadsTo(t *tunnel, addr netip.AddrPort) bool {
	if t.outbound && t.remote == addr {
		return true
	}
	at, ok := l.cfg.Addr(t.claims.ID)
	return ok && at == addr
}

// retryUDP dials over UDP the peers whose backoff has expired, since only a real connection proves that UDP works.
// Successful connections are added to the pool.
func (l *Link) retryUDP() {
	for _, addr := range l.paths.due(time.Now()) {
		l.spawn(func() {
			p := l.pool(controlKey(addr))
			c, err := l.open(p.key, 0, l.connectUDP)
			if err != nil {
				l.paths.stillBlocked(addr, time.Now())
				return
			}
			l.useUDP(addr)
			l.watch(c, l.adopt(p, c))
		})
	}
}

// sendTunnel sends a membership packet through the peer's tunnel, reopening the tunnel if needed. It returns false if
// the peer uses UDP.
func (l *Link) sendTunnel(b []byte, to netip.AddrPort) bool {
	t, tcp := l.paths.tunnel(to)
	switch {
	case t != nil:
		t.send(b)
	case tcp && l.paths.opening(to):
		b = append([]byte(nil), b...)
		if !l.spawn(func() {
			defer l.paths.opened(to)
			t, err := l.tunnelTo(l.life, to)
			if err != nil {
				l.log.Debug("cannot open a tunnel for membership packets", "addr", to.String(), "err", err)
				return
			}
			l.useTCP(to, t)
			t.send(b)
		}) {
			l.paths.opened(to)
		}
	}
	return tcp
}

// Over returns the transport used for new traffic to a node: "udp", "tcp", or "" if there is no connection.
func (l *Link) Over(id perigee.NodeID) string {
	if addr, ok := l.cfg.Addr(id); ok {
		if _, tcp := l.paths.tunnel(addr); tcp {
			return string(overTCP)
		}
	}
	on := ""
	for _, c := range l.conns.node(id) {
		switch {
		case tunnelOf(c.q) == nil:
			return string(overUDP)
		default:
			on = string(overTCP)
		}
	}
	return on
}
