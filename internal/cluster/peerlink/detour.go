package peerlink

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// This file moves traffic between the direct path and a detour.

const (
	dialDoubtDelay   = 350 * time.Millisecond // a dial that takes longer starts a search; exceeds most round-trip times
	detourPollPeriod = 20 * time.Millisecond  // how often a stalled dial looks for a detour

	// The direct path is tested with exponential backoff, which a path that breaks again within flapMemory continues.
	minDirectRetryDelay = time.Second
	maxDirectRetryDelay = 8 * time.Second
	flapMemory          = time.Minute

	relayFlushDelay = 50 * time.Millisecond // for the last packets of relayed connections at shutdown
)

// Detour describes a peer that this node cannot connect to directly.
type Detour struct {
	Peer perigee.NodeID
	// Relay forwards the packets. It is empty if they take a connection that the peer has opened to this node.
	Relay perigee.NodeID
	RTT   time.Duration
	Since time.Time
	// BehindNAT is set if either node accepts no connections, so that the direct path is not expected to work.
	BehindNAT bool
}

// Detours returns the current detours, sorted by peer.
func (l *Link) Detours() (all []Detour) {
	l.routes.mu.Lock()
	defer l.routes.mu.Unlock()
	for _, r := range l.routes.byPeer {
		if r.active {
			all = append(all, Detour{r.peer, r.thirdNode(), r.rtt, r.since, r.peerFlags&flagBehindNAT != 0 || l.relays.behindNAT()})
		}
	}
	slices.SortFunc(all, func(a, b Detour) int { return cmp.Compare(a.Peer, b.Peer) })
	return all
}

// RelayOf returns the node that relays a response of RoundTripHop, or "".
func (l *Link) RelayOf(resp *http.Response) (relay perigee.NodeID) {
	if x, ok := resp.Body.(*clientStream); ok && x.conn.relayed {
		l.routes.with(x.conn.claims.ID, func(r *route) { relay = r.thirdNode() })
	}
	return relay
}

func (r *route) thirdNode() perigee.NodeID {
	if r.via == r.peer {
		return ""
	}
	return r.via
}

// detourTo reports whether a detour to the peer is active, and its round-trip time.
func (t *routeTable) detourTo(peer perigee.NodeID) (rtt time.Duration, active bool) {
	t.with(peer, func(r *route) { rtt, active = r.rtt, r.active })
	return rtt, active
}

// detourKind returns "relay", "reverse", or "" if no detour to the peer is active.
func (t *routeTable) detourKind(peer perigee.NodeID) (kind string) {
	t.with(peer, func(r *route) {
		switch {
		case !r.active:
		case r.via == peer:
			kind = "reverse"
		default:
			kind = "relay"
		}
	})
	return kind
}

// dial opens and registers a connection over UDP, TCP or a relay. rtt is 0 if unknown.
func (l *Link) dial(key poolKey, rtt time.Duration) (*conn, error) {
	peer := key.node
	if peer == "" {
		peer = l.cfg.NodeAt(key.addr)
	}
	if peer != "" && l.cfg.Members != nil && !l.cfg.Down(peer) {
		l.silence.note(peer, false, time.Now())
	}

	if _, active := l.routes.detourTo(peer); !active {
		c, err := l.dialDirect(key, peer, rtt)
		if _, active = l.routes.detourTo(peer); err == nil || !active {
			return c, err
		}
	}
	rtt, _ = l.routes.detourTo(peer)
	key.node = peer // otherwise the relay could answer in the peer's place
	quicConf := l.outboundQUICConfig(key)
	return l.dialWith(key, rtt, func(ctx context.Context, addr netip.AddrPort, conf *tls.Config) (*quic.Conn, error) {
		return l.relayTransport.Dial(ctx, relayAddr{peer, addr}, conf, relayedQUICConfig(quicConf))
	})
}

// dialDirect dials over UDP or TCP. If that stalls, it looks for a detour meanwhile, and fails as soon as one starts. It
// outlasts the dial timeout only for a peer that has answered through a relay, so a dead peer costs no extra time.
func (l *Link) dialDirect(key poolKey, peer perigee.NodeID, rtt time.Duration) (*conn, error) {
	quicConf := l.outboundQUICConfig(key)
	return l.dialWith(key, rtt, func(ctx context.Context, addr netip.AddrPort, conf *tls.Config) (*quic.Conn, error) {
		if peer == "" || !l.relays.members(pathTick).running[peer] {
			return l.connect(ctx, addr, conf, quicConf, rtt)
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		settled, watched := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(watched)
			defer cancel()
			l.routes.awaitDetour(ctx, peer, max(dialDoubtDelay, 2*rtt)+l.starvation.slack(), settled)
		}()
		q, err := l.connect(ctx, addr, conf, quicConf, rtt)
		if err == nil || isHandshakeRejection(err) {
			close(settled)
		}
		<-watched
		if err == nil {
			l.routes.directConnected(peer)
		}
		return q, err
	})
}

// awaitDetour doubts the direct path after a delay. It returns when a detour starts, when settled is closed, or when ctx
// is done and no relay has reached the peer.
func (t *routeTable) awaitDetour(ctx context.Context, peer perigee.NodeID, delay time.Duration, settled <-chan struct{}) {
	began, timer, expired := time.Now(), time.NewTimer(delay), ctx.Done()
	defer timer.Stop()
	for first := true; ; first = false {
		select {
		case <-timer.C:
		case <-expired:
			expired = nil
		case <-settled:
			return
		case <-t.link.runCtx.Done():
			return
		}
		if first {
			t.startRelaySearch(peer, began)
		}
		var active, imminent bool
		t.with(peer, func(r *route) { active, imminent = r.active, !r.doubtSince.IsZero() && r.proven(time.Now()) })
		if active || (expired == nil && !imminent) {
			return
		}
		timer.Reset(detourPollPeriod)
	}
}

// startRelaySearch records that the direct path to a peer has been silent since a time, and starts the search for a relay.
func (t *routeTable) startRelaySearch(peer perigee.NodeID, since time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, now := t.route(peer), time.Now()
	r.doubtRenewed, r.lastUsed = now, now
	if r.doubtSince.IsZero() && !r.active {
		r.doubtSince, r.provenAt, r.retryAt, r.searches = since, time.Time{}, now, 0
		t.search(r, now)
	}
}

// examine tests the direct path to a peer that has reported trouble with it. No connection may exist that pings could test.
func (t *routeTable) examine(peer perigee.NodeID) {
	if slices.ContainsFunc(t.link.conns.connsToNode(peer), func(c *conn) bool { return c.outbound && c.answersDirectPings && c.alive() }) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.route(peer); !r.active {
		t.retryDirect(r, time.Now())
	}
}

// retryDirect dials the peer directly if that is due, since only a handshake proves that the path works.
func (t *routeTable) retryDirect(r *route, now time.Time) {
	if r.retrying || now.Before(r.retryAt) {
		return
	}
	l, key, active := t.link, poolKey{proto: protoControl, node: r.peer}, r.active
	r.retrying, r.retryAt = true, now.Add(maxDirectRetryDelay)
	l.spawn(func() {
		peer := r.peer
		if active {
			peer = "" // do not give up in favor of the detour
		}
		c, err := l.dialDirect(key, peer, 0)
		t.mu.Lock()
		r.retrying = false
		if err != nil {
			if active {
				r.failedDialAt = now
			}
			r.retryBackoff = backoff.Next(r.retryBackoff, minDirectRetryDelay, maxDirectRetryDelay)
			if r.retryAt.After(time.Now()) { // unless retryDirectSoon was called meanwhile
				r.retryAt = time.Now().Add(r.retryBackoff + l.starvation.slack())
			}
		}
		t.mu.Unlock()
		if err == nil {
			t.directConnected(r.peer)
			l.removeWhenClosed(c, l.addToPools(l.poolFor(key), c))
		}
	})
}

// retryDirectSoon cuts the backoff short, because the direct path has shown signs of life.
func (t *routeTable) retryDirectSoon(peer perigee.NodeID) {
	t.with(peer, func(r *route) { r.retryAt = time.Time{} })
}

// directAnswered records a pong on a direct connection.
func (t *routeTable) directAnswered(peer perigee.NodeID) {
	t.with(peer, func(r *route) {
		r.doubtSince = (time.Time{})
		if r.active {
			r.retryAt = time.Time{}
		}
	})
}

// directConnected records a handshake on the direct path.
func (t *routeTable) directConnected(peer perigee.NodeID) {
	t.with(peer, func(r *route) {
		r.doubtSince = (time.Time{})
		if r.active {
			t.endDetour(r, "peer is reachable directly again")
		}
	})
}

// startDetour sends new traffic through the relay. The caller must hold mu.
func (t *routeTable) startDetour(r *route, now time.Time) {
	l := t.link
	if now.Sub(r.since) > flapMemory {
		r.retryBackoff = 0
	}
	r.active, r.since, r.doubtSince, r.lastUsed = true, now, time.Time{}, now
	l.metrics.detours.Inc()
	l.log.Info("peer is unreachable directly, taking a detour", "peer", string(r.peer), "relay", string(r.via), "rtt", r.rtt)
	for _, c := range l.conns.connsToNode(r.peer) {
		if !c.outbound || c.relayed {
			continue
		}
		c.retire()
		if c.answersDirectPings {
			l.spawn(func() { l.bypassUnlessAnswered(c) })
		}
	}
	l.spawn(func() { l.clearDialBackoff(r.peer) })
}

// endDetour sends new traffic directly again. Requests in flight finish through the relay. The caller must hold mu.
func (t *routeTable) endDetour(r *route, message string) {
	l := t.link
	r.active, r.since = false, time.Now()
	l.log.Info(message, "peer", string(r.peer))
	for _, c := range l.conns.connsToNode(r.peer) {
		if c.outbound && c.relayed {
			c.retire()
		}
	}
	l.spawn(func() { l.clearDialBackoff(r.peer) })
}

// clearDialBackoff lets the pools of a peer dial at once, because its path has changed.
func (l *Link) clearDialBackoff(peer perigee.NodeID) {
	addr, known := l.cfg.Addr(peer)
	l.poolsMu.RLock()
	defer l.poolsMu.RUnlock()
	for key, p := range l.pools {
		if key.node == peer || (known && key.addr == addr) {
			p.mu.Lock()
			p.backoff, p.retryAt = 0, time.Time{}
			p.mu.Unlock()
		}
	}
}

// admitPath prepares a registered connection for its path, or returns why it may not use that path.
func (l *Link) admitPath(c *conn) error {
	if c.answersDirectPings {
		l.spawn(func() { l.readPings(c) })
	}
	from, relayed := c.quicConn.RemoteAddr().(relayAddr)
	switch {
	case !relayed:
	case (!c.proto.isShared() && c.proto != protoLane) || c.claims.ID != from.peer:
		return errors.New("a relay carries only the connections between two members")
	case c.outbound && c.proto.isShared():
		if _, active := l.routes.detourTo(from.peer); !active { // the direct path recovered during the handshake
			c.retire()
		}
	}
	return nil
}

// sendViaRelay sends a membership packet through a relay if either side takes a detour. It reports whether the direct
// path is known to be useless.
func (l *Link) sendViaRelay(packet []byte, to netip.AddrPort) (done bool) {
	if !l.routes.exist.Load() || len(packet) > relayedPacketSize {
		return false
	}
	l.routes.with(l.cfg.NodeAt(to), func(r *route) {
		if now := time.Now(); r.active || now.Before(r.peerActiveUntil) {
			l.routes.sendOn(r, packet)
			done = r.active && r.relayWorks(now)
		}
	})
	return done
}

// closeRelayedConns closes the relayed connections while their legs can still deliver the news.
func (l *Link) closeRelayedConns(code quic.ApplicationErrorCode) {
	relayed := slices.DeleteFunc(l.conns.snapshot(), func(c *conn) bool { return !c.relayed })
	for _, c := range relayed {
		c.close(code, "the node is stopping")
	}
	if len(relayed) > 0 {
		time.Sleep(relayFlushDelay)
	}
}
