package peerlink

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	// streamsPerConnTarget is how many streams each connection to a peer carries before another is opened.
	streamsPerConnTarget = 16

	initialDialBackoff = 100 * time.Millisecond
	maxDialBackoff     = 2 * time.Second

	// bulkConnsPerPeer is the number of connections per peer for bulk transfers. On high-latency links the congestion
	// window limits each one, to about 15 MB/s at 30 ms.
	bulkConnsPerPeer = 6
)

// poolKey identifies a pool by protocol and by either node ID or address.
type poolKey struct {
	proto            protocol
	node             perigee.NodeID
	addr             netip.AddrPort // zero if node is set
	forBulkTransfers bool           // separates large transfers so that they do not delay other calls
}

func (k poolKey) String() string {
	if k.node != "" {
		return string(k.node)
	}
	return k.addr.String()
}

// connPool has the outbound connections of one protocol to one peer.
type connPool struct {
	key            poolKey
	maxConns       int   // maximum number of connections, not counting spares
	streamsPerConn int64 // streams per connection before another is opened

	congestion congestionMark
	lastReply  atomic.Int64 // when the peer last accepted or refused a hop, in Unix nanoseconds

	mu          sync.Mutex // guards the rest
	conns       []*conn
	dialDone    chan struct{} // closed when the current dial finishes; nil if not dialing
	lastDialErr error         // why the last dial failed; nil after a success
	backoff     time.Duration
	retryAt     time.Time     // earliest time of the next dial
	rtt         time.Duration // last known round-trip time; 0 if unknown

	spareDials   int       // in progress
	spareRetryAt time.Time // earliest time of the next one
}

// getConn returns a connection to the peer, dialing if needed. The dial runs in the background, so one canceled request
// does not fail the others. After a failed dial, getConn returns the same error until the backoff expires.
func (l *Link) getConn(ctx context.Context, p *connPool) (*conn, error) {
	for range 3 { // a new connection may close before it is used
		p.mu.Lock()
		c, alive := p.leastLoadedConn()
		more := c == nil || (alive < p.maxConns && c.streams.Load() >= p.streamsPerConn)
		if c != nil && p.congestion.recent() && tunnelOf(c.quicConn) == nil {
			c, more = cmp.Or(p.widestConn(), c), false // growPool dials instead
		}
		if more {
			l.startDial(p)
		}
		dialing, err := p.dialDone, p.lastDialErr
		p.mu.Unlock()
		switch {
		case c != nil:
			return c, nil
		case dialing == nil:
			return nil, err
		}
		select {
		case <-dialing:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return nil, fmt.Errorf("connect to %s: connections keep closing immediately after opening", p.key)
}

// Reconnect reports whether RoundTripHop has a connection to a peer, and otherwise dials in the background. It is for peers
// that have failed a hop, and must not be called before the first one.
func (l *Link) Reconnect(id perigee.NodeID) (connected bool) {
	return l.dialInBackground(l.poolFor(poolKey{proto: protoPeer, node: id}))
}

// dialInBackground starts a dial if the pool has no live connection.
func (l *Link) dialInBackground(p *connPool) (connected bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	c, _ := p.leastLoadedConn()
	if c == nil {
		l.startDial(p)
	}
	return c != nil
}

// startDial dials unless the pool is already dialing or backing off. The caller must hold mu.
func (l *Link) startDial(p *connPool) {
	if p.dialDone != nil || time.Now().Before(p.retryAt) {
		return
	}
	p.dialDone = make(chan struct{})
	if !l.spawn(func() { l.dialForPool(p) }) {
		close(p.dialDone)
		p.dialDone, p.lastDialErr = nil, ErrClosed
	}
}

// leastLoadedConn returns the live connection with the fewest streams, nil if there is none, and the number of
// live connections. It leaves spares out, but makes one a regular connection if no other is left. The caller must hold mu.
func (p *connPool) leastLoadedConn() (best *conn, alive int) {
	var spare *conn
	for _, c := range p.conns {
		if !c.alive() {
			continue
		}
		if c.spare.Load() {
			spare = c
			continue
		}
		alive++
		if best == nil || c.streams.Load() < best.streams.Load() {
			best = c
		}
	}

	if best == nil && spare != nil {
		spare.spare.Store(false)
		return spare, 1
	}
	return best, alive
}

// doubt marks the pool's connections after the peer has failed to reply. New connections start without doubt, because their
// handshake shows that the peer is alive.
func (p *connPool) doubt() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		c.inDoubt.Store(true)
	}
}

// dialForPool dials a connection and keeps it in the pool until it closes. A control connection is pooled under both
// the peer's node ID and its address.
func (l *Link) dialForPool(p *connPool) {
	p.mu.Lock()
	rtt := p.rtt
	for _, c := range p.conns {
		rtt = c.rtt()
	}
	p.mu.Unlock()
	c, err := l.dial(p.key, rtt)
	var pools []*connPool
	if err == nil {
		pools = l.addToPools(p, c)
	}
	p.mu.Lock()
	p.recordDialResult(err)
	if err != nil {
		p.retryAt = p.retryAt.Add(l.starvation.slack())
	}
	close(p.dialDone)
	p.dialDone = nil
	p.mu.Unlock()
	if err == nil {
		l.removeWhenClosed(c, pools)
	}
}

// addToPools adds a new connection to its pools and returns them for removeWhenClosed.
func (l *Link) addToPools(p *connPool, c *conn) []*connPool {
	pools := []*connPool{p}
	if c.proto == protoControl && !p.key.forBulkTransfers {
		pools = append(pools, l.poolFor(p.alternatePoolKey(c)))
	}
	for _, p := range pools {
		if p.key.node != "" {
			c.pool.Store(p)
		}
		p.mu.Lock()
		p.conns = append(p.conns, c)
		p.mu.Unlock()
	}
	return pools
}

func (p *connPool) alternatePoolKey(c *conn) poolKey {
	if p.key.node != "" {
		return poolKey{proto: c.proto, addr: c.remote}
	}
	return poolKey{proto: c.proto, node: c.claims.ID}
}

// removeWhenClosed waits for a connection to close and removes it from its pools.
func (l *Link) removeWhenClosed(c *conn, pools []*connPool) {
	<-c.quicConn.Context().Done()
	l.unregister(c)
	peerRestarted := errors.As(context.Cause(c.quicConn.Context()), new(*quic.StatelessResetError))
	if peerRestarted && !c.retired.Load() {
		c.retireSiblings()
	}
	for _, p := range pools {
		p.removeConn(c, context.Cause(c.quicConn.Context()), time.Since(c.openedAt))
	}
}

// recordDialResult records the result of a dial and updates the backoff. The caller must hold mu.
func (p *connPool) recordDialResult(err error) {
	p.lastDialErr = err
	if err == nil {
		p.backoff, p.retryAt = 0, time.Time{}
		return
	}
	p.backoff = backoff.Next(p.backoff, initialDialBackoff, maxDialBackoff)
	p.retryAt = time.Now().Add(p.backoff)
}

// removeConn removes a closed connection. An authentication failure shortly after the handshake counts as a failed
// dial, because that is when a TLS 1.3 client learns of it.
func (p *connPool) removeConn(c *conn, cause error, lived time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns = slices.DeleteFunc(p.conns, func(o *conn) bool { return o == c })
	p.rtt = c.rtt()
	if err := explainConnError(cause); errors.Is(err, ErrIdentityRefused) && lived < maxDialBackoff {
		p.recordDialResult(fmt.Errorf("connect to %s: %w", p.key, err))
	}
}

// canEvict reports whether the pool can be deleted without losing connections, backoff state or an RTT estimate.
func (p *connPool) canEvict() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	empty := len(p.conns) == 0 && p.dialDone == nil
	return empty && p.rtt == 0 && time.Since(p.retryAt) > maxDialBackoff
}

// poolFor returns the connection pool for key, creating it if necessary.
func (l *Link) poolFor(key poolKey) *connPool {
	l.poolsMu.RLock()
	p := l.pools[key]
	l.poolsMu.RUnlock()
	if p != nil {
		return p
	}
	l.poolsMu.Lock()
	defer l.poolsMu.Unlock()
	if p = l.pools[key]; p == nil {
		p = &connPool{key: key, maxConns: 1, streamsPerConn: streamsPerConnTarget}
		switch {
		case key.proto == protoPeer:
			p.maxConns = l.cfg.DataConns
		case key.forBulkTransfers:
			p.maxConns, p.streamsPerConn = bulkConnsPerPeer, 1
		}
		l.pools[key] = p
	}
	return p
}

// dialWith opens a connection with the given function, and registers it. rtt is 0 if unknown.
func (l *Link) dialWith(key poolKey, rtt time.Duration, connect func(context.Context, netip.AddrPort, *tls.Config) (*quic.Conn, error)) (*conn, error) {
	addr := key.addr
	if key.node != "" {
		var ok bool
		if addr, ok = l.cfg.Addr(key.node); !ok {
			return nil, fmt.Errorf("connect to %s: this node does not know its address", key.node)
		}
	}
	limit := l.cfg.DialTimeout
	if rtt > 0 {
		limit = min(limit, 3*rtt+time.Second)
	}
	ctx, cancel := context.WithTimeout(l.runCtx, limit+2*l.starvation.slack()) // the fallbacks start later, and also take longer
	defer cancel()
	began := time.Now()
	q, err := connect(ctx, addr, l.cfg.Identity.PeerClientTLS(key.proto.alpn(), key.node, l.cfg.Allow))
	if err != nil {
		l.metrics.dialsFailed.Inc()
		return nil, fmt.Errorf("connect to %s at %s: %w", key, addr, explainConnError(err))
	}
	c := newConn(q, key.proto, true)
	c.remote, c.handshakeDuration = addr, time.Since(began)
	claims, ok := identity.PeerClaims(q.ConnectionState().TLS)
	if !ok {
		c.close(closeCodeRefused, "no node certificate")
		return nil, fmt.Errorf("connect to %s at %s: peer presented no node certificate", key, addr)
	}
	c.claims = claims
	if key.proto.isShared() {
		c.stripes = l.inStripes // also for bulk transfers, which the peer cannot tell from other control calls
	}
	if key.proto.isShared() && !key.forBulkTransfers {
		c.lanes = &laneSet{link: l, parent: c}
	}
	if err := l.register(c); err != nil {
		return nil, fmt.Errorf("connect to %s at %s: %w", key, addr, err)
	}
	l.metrics.dialsOK.Inc()
	return c, nil
}
