package peerlink

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// Limits on the TCP port. Config has further limits for established tunnels.
const (
	maxHandshakes              = 256 // concurrent TLS handshakes
	maxHandshakesPerSource     = 32  // concurrent TLS handshakes from one source network
	maxTunnelsPerNode          = 4   // inbound tunnels per node; the least recently used is evicted
	nonMemberTunnelIdleTimeout = 30 * time.Second
)

// handshakeLimiter limits unauthenticated connections on the TCP port. It is safe for concurrent use.
type handshakeLimiter struct {
	mu       sync.Mutex // guards the fields below
	total    int
	bySource map[netip.Addr]int
}

// acquire reserves a handshake slot for a source address. If it returns true, the caller must call release.
func (d *handshakeLimiter) acquire(from netip.Addr) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.total >= maxHandshakes || d.bySource[from] >= maxHandshakesPerSource {
		return false
	}
	d.total++
	d.bySource[from]++
	return true
}

func (d *handshakeLimiter) release(from netip.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.total--
	d.bySource[from]--
	if d.bySource[from] == 0 {
		delete(d.bySource, from)
	}
}

// acceptTCPTunnels accepts TCP connections until the listener is closed.
func (l *Link) acceptTCPTunnels() {
	conf := tunnelTLSConfig(l.serverTLS())
	d := &handshakeLimiter{bySource: map[netip.Addr]int{}}
	for {
		raw, err := l.cfg.TCP.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // probably out of file descriptors; retry shortly
			if !backoff.Sleep(l.runCtx, 100*time.Millisecond) {
				return
			}
			continue
		}
		from := sourceNetworkOf(addrPort(raw.RemoteAddr()))
		if !d.acquire(from) {
			l.metrics.tunnelsRefused.Inc()
			_ = raw.Close()
			continue
		}
		if !l.spawn(func() {
			t, err := l.acceptTunnel(raw, conf)
			d.release(from)
			if err == nil && t != nil {
				err = l.runTunnel(t)
			}
			if err != nil {
				l.metrics.tunnelsRefused.Inc()
				_ = raw.Close()
				l.log.Debug("tunnel refused", "addr", raw.RemoteAddr().String(), "err", err)
			}
		}) {
			_ = raw.Close()
			return
		}
	}
}

// acceptTunnel performs a tunnel's TLS handshake. If the connection is a reachability probe, it replies and returns a
// nil tunnel.
func (l *Link) acceptTunnel(raw net.Conn, conf *tls.Config) (*tunnel, error) {
	ctx, cancel := context.WithTimeout(l.runCtx, l.cfg.HeadTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	first, probe, err := l.reachabilityProber.handleTCPProbe(raw)
	if err != nil || probe {
		_ = raw.Close()
		return nil, err
	}
	conn := tls.Server(first, conf)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	t := newTunnel(l.tunnelSocket, conn, false)
	p := slices.Index(alpnByProtocol[:], conn.ConnectionState().NegotiatedProtocol)
	if p < 0 {
		return nil, errors.New("no supported ALPN protocol was negotiated")
	}
	t.proto = protocol(p)
	if t.betweenNodes() {
		var ok bool
		if t.claims, ok = identity.PeerClaims(conn.ConnectionState()); !ok {
			return nil, errors.New("no node certificate")
		}
	}
	return t, nil
}

// runTunnel registers a tunnel after its handshake and starts it. As with connections, revocation is checked
// once more.
func (l *Link) runTunnel(t *tunnel) error {
	if t.outbound {
		claims, ok := identity.PeerClaims(t.conn.ConnectionState())
		if !ok {
			_ = t.conn.Close()
			return errors.New("peer presented no node certificate")
		}
		t.proto, t.claims = protoControl, claims
	}
	l.tunnelsMu.Lock()
	err := l.checkTunnelLimits(t)
	if err == nil {
		l.activeTunnels[t] = struct{}{}
		l.metrics.addTunnels(t, 1)
	}
	l.tunnelsMu.Unlock()
	if err == nil && t.betweenNodes() {
		err = l.cfg.Allow(t.claims)
	}
	if err == nil && !l.spawn(func() {
		t.run()
		l.unregisterTunnel(t)
	}) {
		err = ErrClosed
	}
	if err != nil {
		_ = t.conn.Close()
		l.unregisterTunnel(t)
		return err
	}
	return nil
}

// checkTunnelLimits enforces the limits on inbound tunnels. Nodes may open MaxPeers in total and maxTunnelsPerNode
// each. Joining nodes and admin clients may open MaxNonMemberConns, at most a quarter of them from one source network. The
// caller must hold tunnelsMu.
func (l *Link) checkTunnelLimits(t *tunnel) error {
	if t.outbound {
		return nil
	}
	var all, near int
	var quiet *tunnel
	for o := range l.activeTunnels {
		switch {
		case o.outbound || o.betweenNodes() != t.betweenNodes():
			continue
		case t.betweenNodes() && o.claims.ID == t.claims.ID:
			near++
			if quiet == nil || o.lastActivity.Load() < quiet.lastActivity.Load() {
				quiet = o
			}
		case !t.betweenNodes() && sourceNetworkOf(o.remote) == sourceNetworkOf(t.remote):
			near++
		}
		all++
	}
	if t.betweenNodes() {
		if all >= l.cfg.MaxPeers {
			return fmt.Errorf("too many tunnels from nodes (limit %d)", l.cfg.MaxPeers)
		}
		if near >= maxTunnelsPerNode {
			quiet.close()
		}
		return nil
	}
	if all >= l.cfg.MaxNonMemberConns || near >= max(1, l.cfg.MaxNonMemberConns/4) {
		return fmt.Errorf("too many tunnels from joining nodes and admin clients (limit %d, or a quarter of that per source)", l.cfg.MaxNonMemberConns)
	}
	return nil
}

// unregisterTunnel unregisters a tunnel and closes its QUIC connections. It is idempotent.
func (l *Link) unregisterTunnel(t *tunnel) {
	l.tunnelsMu.Lock()
	_, ok := l.activeTunnels[t]
	delete(l.activeTunnels, t)
	l.tunnelsMu.Unlock()
	t.close()
	if !ok {
		return
	}
	l.metrics.addTunnels(t, -1)
	for _, c := range l.conns.snapshot() {
		if tunnelOf(c.quicConn) == t {
			c.close(closeCodeUnused, "TCP tunnel closed")
		}
	}
}

// routeOutboundViaTunnel routes outgoing traffic for a node through a tunnel that the node opened and is using. The
// node would not use the tunnel if UDP worked.
func (l *Link) routeOutboundViaTunnel(t *tunnel) {
	newFromPeer := !t.outbound && !t.usedAsOutboundRoute.Load()
	if !newFromPeer || !t.proto.isShared() || !t.alive() {
		return
	}
	if addr, ok := l.cfg.Addr(t.claims.ID); ok && !t.usedAsOutboundRoute.Swap(true) {
		l.switchPeerToTCP(addr, t)
	}
}

func (l *Link) openTunnels() []*tunnel {
	l.tunnelsMu.Lock()
	defer l.tunnelsMu.Unlock()
	return slices.Collect(maps.Keys(l.activeTunnels))
}

// closeIdleTunnels closes idle tunnels and retired tunnels without connections. Tunnels from joining nodes and admin
// clients have a shorter idle timeout.
func (l *Link) closeIdleTunnels(now time.Time) {
	used, hasLane := map[*tunnel]bool{}, map[*tunnel]bool{}
	for _, c := range l.conns.snapshot() {
		if t := tunnelOf(c.quicConn); t != nil {
			used[t], hasLane[t] = true, hasLane[t] || c.proto == protoLane
		}
	}

	for _, t := range l.openTunnels() {
		if used[t] {
			l.routeOutboundViaTunnel(t) // retry, in case the node's address was unknown earlier
		}
		if hasLane[t] { // the body of a stalled client causes no traffic
			continue
		}

		route, _ := l.tcpFallbacks.tunnel(t.remote)
		superseded := t.outbound && route != t // UDP connected first or has recovered
		if superseded && !used[t] && now.Sub(t.openedAt) >= l.cfg.DialTimeout {
			t.retired.Store(true)
		}

		idle := now.Sub(time.Unix(0, t.lastActivity.Load()))
		limit := l.cfg.UnusedTimeout
		switch {
		case !t.betweenNodes():
			limit = min(limit, nonMemberTunnelIdleTimeout)
			if t.proto == protoJoin && now.Sub(t.openedAt) >= maxJoinDuration {
				t.close()
			}
		case t.retired.Load() && !used[t]:
			limit = min(limit, l.cfg.DialTimeout) // a handshake on it may be under way
		}

		drained := t.retired.Load() && !used[t]
		if idle >= limit || (drained && now.Sub(t.openedAt) >= limit) {
			t.close()
		}
	}
}

// closeUnauthorizedTunnels closes the tunnels of nodes that Allow refuses now.
func (l *Link) closeUnauthorizedTunnels() {
	for _, t := range l.openTunnels() {
		if t.betweenNodes() && l.cfg.Allow(t.claims) != nil {
			t.close()
		}
	}
}
