package peerlink

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/identity"
)

const (
	// spreadAbove is how many streams each connection to a peer carries before another is opened.
	spreadAbove = 16

	firstBackoff = 100 * time.Millisecond
	maxBackoff   = 2 * time.Second

	// bulkConns is the number of connections per peer for bulk transfers. On high-latency links the congestion window
	// limits each one, to about 15 MB/s at 30 ms.
	bulkConns = 6
)

// poolKey identifies a pool by protocol and by either node ID or address.
type poolKey struct {
	proto protocol
	node  perigee.NodeID
	addr  netip.AddrPort // zero if node is set
	bulk  bool           // separates large transfers so that they do not delay other calls
}

func (k poolKey) String() string {
	if k.node != "" {
		return string(k.node)
	}
	return k.addr.String()
}

// pool has the outbound connections of one protocol to one peer. Its fields are guarded by mu.
type pool struct {
	key    poolKey
	size   int   // maximum number of connections
	spread int64 // streams per connection before another is opened

	mu      sync.Mutex // guards the rest
	conns   []*conn
	dialing chan struct{} // closed when the current dial finishes; nil if not dialing
	err     error         // why the last dial failed; nil after a success
	backoff time.Duration
	retryAt time.Time     // earliest time of the next dial
	rtt     time.Duration // last known; 0 = none
}

// get returns a connection to the peer, dialing if needed. The dial runs in the background, so one canceled request
// does not fail the others. After a failed dial, get returns the same error until the backoff expires.
func (l *Link) get(ctx context.Context, p *pool) (*conn, error) {
	for range 3 { // a connection that opens may be gone before it is used
		p.mu.Lock()
		c, alive := p.leastUsed()
		more := c == nil || alive < p.size && c.streams.Load() >= p.spread
		if more && p.dialing == nil && !time.Now().Before(p.retryAt) {
			p.dialing = make(chan struct{})
			if !l.spawn(func() { l.fill(p) }) {
				close(p.dialing)
				p.dialing, p.err = nil, ErrClosed
			}
		}
		dialing, err := p.dialing, p.err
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

// leastUsed returns the live connection with the fewest streams, nil if there is none, and how many
// are alive. mu is held.
func (p *pool) leastUsed() (best *conn, alive int) {
	for _, c := range p.conns {
		if !c.alive() {
			continue
		}
		alive++
		if best == nil || c.streams.Load() < best.streams.Load() {
			best = c
		}
	}
	return best, alive
}

// fill dials a connection and keeps it in the pool until it closes. A control connection is pooled under both the
// peer's node ID and its address.
func (l *Link) fill(p *pool) {
	p.mu.Lock()
	rtt := p.rtt
	for _, c := range p.conns {
		rtt = c.rtt()
	}
	p.mu.Unlock()
	c, err := l.dial(p.key, rtt)
	var pools []*pool
	if err == nil {
		pools = l.adopt(p, c)
	}
	p.mu.Lock()
	p.dialed(err)
	close(p.dialing)
	p.dialing = nil
	p.mu.Unlock()
	if err == nil {
		l.watch(c, pools)
	}
}

// adopt adds a new connection to its pools and returns them for watch.
func (l *Link) adopt(p *pool, c *conn) []*pool {
	pools := []*pool{p}
	if c.proto == protoControl && !p.key.bulk {
		pools = append(pools, l.pool(p.otherKey(c)))
	}
	for _, p := range pools {
		p.mu.Lock()
		p.conns = append(p.conns, c)
		p.mu.Unlock()
	}
	return pools
}

func (p *pool) otherKey(c *conn) poolKey {
	if p.key.node != "" {
		return poolKey{proto: c.proto, addr: c.remote}
	}
	return poolKey{proto: c.proto, node: c.claims.ID}
}

// watch waits for a connection to close and removes it from its pools.
func (l *Link) watch(c *conn, pools []*pool) {
	<-c.q.Context().Done()
	l.forget(c)
	for _, p := range pools {
		p.drop(c, context.Cause(c.q.Context()), time.Since(c.opened))
	}
}

// dialed records the result of a dial and updates the backoff. The caller must hold mu.
func (p *pool) dialed(err error) {
	p.err = err
	if err == nil {
		p.backoff, p.retryAt = 0, time.Time{}
		return
	}
	p.backoff = min(max(firstBackoff, 2*p.backoff), maxBackoff)
	p.retryAt = time.Now().Add(p.backoff)
}

// drop removes a closed connection. An authentication failure shortly after the handshake counts as a failed dial,
// because that is when a TLS 1.3 client learns of it.
func (p *pool) drop(c *conn, cause error, lived time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns = slices.DeleteFunc(p.conns, func(o *conn) bool { return o == c })
	p.rtt = c.rtt()
	if err := connErr(cause); errors.Is(err, ErrIdentityRefused) && lived < maxBackoff {
		p.dialed(fmt.Errorf("connect to %s: %w", p.key, err))
	}
}

// canEvict reports whether the pool can be deleted without losing connections, backoff state or an RTT estimate.
func (p *pool) canEvict() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns) == 0 && p.dialing == nil && p.rtt == 0 && time.Since(p.retryAt) > maxBackoff
}

// pool returns the pool of a key.
func (l *Link) pool(key poolKey) *pool {
	l.poolsMu.RLock()
	p := l.pools[key]
	l.poolsMu.RUnlock()
	if p != nil {
		return p
	}
	l.poolsMu.Lock()
	defer l.poolsMu.Unlock()
	if p = l.pools[key]; p == nil {
		p = &pool{key: key, size: 1, spread: spreadAbove}
		switch {
		case key.proto == protoPeer:
			p.size = l.cfg.DataConns
		case key.bulk:
			p.size, p.spread = bulkConns, 1
		}
		l.pools[key] = p
	}
	return p
}

// dial opens and registers a connection over UDP or TCP. rtt is 0 if unknown.
func (l *Link) dial(key poolKey, rtt time.Duration) (*conn, error) {
	return l.open(key, rtt, func(ctx context.Context, addr netip.AddrPort, conf *tls.Config) (*quic.Conn, error) {
		return l.connect(ctx, addr, conf, rtt)
	})
}

// open is like dial but uses the given connect function.
func (l *Link) open(key poolKey, rtt time.Duration, connect func(context.Context, netip.AddrPort, *tls.Config) (*quic.Conn, error)) (*conn, error) {
	addr := key.addr
	if key.node != "" {
		var ok bool
		if addr, ok = l.cfg.Addr(key.node); !ok {
			return nil, fmt.Errorf("connect to %s: its address is not known here", key.node)
		}
	}
	limit := l.cfg.DialTimeout
	if rtt > 0 {
		limit = min(limit, 3*rtt+time.Second)
	}
	ctx, cancel := context.WithTimeout(l.life, limit)
	defer cancel()
	began := time.Now()
	q, err := connect(ctx, addr, l.cfg.Identity.PeerClientTLS(key.proto.alpn(), key.node, l.cfg.Allow))
	if err != nil {
		l.met.dialsFailed.Inc()
		return nil, fmt.Errorf("connect to %s at %s: %w", key, addr, connErr(err))
	}
	c := newConn(q, key.proto, true)
	c.remote, c.handshake = addr, time.Since(began)
	claims, ok := identity.PeerClaims(q.ConnectionState().TLS)
	if !ok {
		c.close(closeRefused, "no node certificate")
		return nil, fmt.Errorf("connect to %s at %s: peer presented no node certificate", key, addr)
	}
	c.claims = claims
	if err := l.register(c); err != nil {
		return nil, fmt.Errorf("connect to %s at %s: %w", key, addr, err)
	}
	l.met.dialsOK.Inc()
	return c, nil
}
