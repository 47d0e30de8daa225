package peerlink

import (
	"context"
	"crypto/tls"
	"net/netip"
	"slices"
	"time"

	"github.com/quic-go/quic-go"
)

// This file adds spare connections to a congested pool; see congestion.go. Only the dialer can do that, so the other side
// reports its window in window frames.

// The flags of a window frame.
const (
	windowCongested = 1 << 0
	windowCrowded   = 1 << 1 // see Link.isCrowded
)

// countWrite counts n bytes that a stream is about to write to a shared connection, and tells the pool about congestion.
// If the pool is at the other end, it may return a window frame for the stream to send.
func (c *conn) countWrite(n int, now time.Time) (congested bool, report []byte) {
	stats := c.quicConn.ConnectionStats()
	congested, first := c.gauge.add(n, stats, now)
	if c.outbound {
		if first {
			c.lanes.link.growPool(c)
		}
		return congested, nil
	}

	reported := c.responseWindow.Load()
	changed := stats.CongestionWindow > reported+reported/8 || stats.CongestionWindow < reported-reported/8
	if stats.MinRTT < minRTTForReplacement || (!first && !changed) {
		return congested, nil
	}

	var flags uint64
	if first {
		flags |= windowCongested
	}
	if c.lanes.link.isCrowded(c.proto) {
		flags |= windowCrowded
	}
	c.responseWindow.Store(stats.CongestionWindow)
	return congested, appendIntegerFrame(nil, frameWindow, stats.CongestionWindow, flags)
}

// noteWindow handles a window frame.
func (c *conn) noteWindow(payload string) error {
	p := payloadReader{remaining: payload}
	window, flags := p.readVarint(), p.readVarint()
	if p.err != nil {
		return p.err
	}

	c.responseWindow.Store(max(window, packetSize))
	c.peerIsCrowded.Store(flags&windowCrowded != 0)
	if flags&windowCongested != 0 {
		c.lanes.link.growPool(c)
	}
	return nil
}

// growPool dials a spare for a congested connection, unless its pool has enough that are ready.
func (l *Link) growPool(congested *conn) {
	p, now := congested.pool.Load(), time.Now()
	if p == nil || !congested.alive() {
		return
	}
	p.congestion.set(now)

	p.mu.Lock()
	defer p.mu.Unlock()
	ready, owned, sendShare := p.spareDials, p.spareDials, p.sendShare()
	for _, c := range p.conns {
		if !c.alive() {
			continue
		}
		if c.spare.Load() {
			owned++
		}
		if c.streams.Load() == 0 && c.window(sendShare) >= collapsedWindow {
			ready++
		}
	}

	// Each stream but one could use a connection of its own. A lone exchange on a sound connection needs no spare.
	wanted := min(int(congested.streams.Load())-1, 2*maxSpareDials)
	if owned > 0 || congested.window(sendShare) < collapsedWindow {
		wanted = max(wanted, readySpares)
	}
	if ready >= wanted || p.spareDials >= maxSpareDials || now.Before(p.spareRetryAt) {
		return
	}
	if l.spawnSpare(congested, owned, func() { l.dialSpare(p, congested) }) {
		p.spareDials++
	}
}

// dialSpare keeps a new connection in the pool until it closes. It takes the same path as the congested connection.
// Link.dial would take a lost handshake packet as a reason to move the peer to TCP.
func (l *Link) dialSpare(p *connPool, congested *conn) {
	conf := l.outboundQUICConfig(p.key)
	c, err := l.dialWith(p.key, congested.rtt(), func(ctx context.Context, _ netip.AddrPort, tlsConf *tls.Config) (*quic.Conn, error) {
		return l.connectBeside(ctx, congested, tlsConf, conf)
	})

	var pools []*connPool
	if err == nil {
		c.spare.Store(true)
		pools = l.addToPools(p, c)
	}

	p.mu.Lock()
	p.spareDials--
	if err != nil {
		p.spareRetryAt = time.Now().Add(initialDialBackoff)
	}
	p.mu.Unlock()

	if err != nil {
		return
	}
	if !congested.alive() { // the path or the peer's process may have changed during the handshake
		c.retired.Store(true)
	}
	l.removeWhenClosed(c, pools)
}

// connectBeside dials over the path of a connection that is not in a tunnel. That also works through a NAT.
func (l *Link) connectBeside(ctx context.Context, c *conn, tlsConf *tls.Config, conf *quic.Config) (*quic.Conn, error) {
	if c.relayed {
		return l.relayTransport.Dial(ctx, c.quicConn.RemoteAddr(), tlsConf, relayedQUICConfig(conf))
	}
	return l.udpTransport.Dial(ctx, c.quicConn.RemoteAddr(), tlsConf, conf)
}

// widestConn returns the live connection on which a new stream gets the largest part of a window, or nil. The caller must
// hold mu.
func (p *connPool) widestConn() (best *conn) {
	widest, sendShare := 0.0, p.sendShare()
	for _, c := range p.conns {
		part := c.window(sendShare) / float64(c.streams.Load()+1)
		if part > widest && c.alive() {
			best, widest = c, part
		}
	}
	return best
}

// sendShare estimates which fraction of an exchange's bytes this side sends. The caller must hold mu.
func (p *connPool) sendShare() (share float64) {
	for _, c := range p.conns {
		s := c.quicConn.ConnectionStats()
		share += float64(s.BytesSent) / float64(s.BytesSent+s.BytesReceived+1) / float64(len(p.conns))
	}
	return share
}

// window returns how many bytes an outbound connection carries per round trip, if this side sends the given share of them.
func (c *conn) window(sendShare float64) float64 {
	out, in := float64(c.quicConn.ConnectionStats().CongestionWindow), float64(c.responseWindow.Load())
	return max(sendShare, 1-sendShare) / max(sendShare/out, (1-sendShare)/in)
}

// trimSpare retires a spare connection that has been idle. If it is faster than a regular connection whose window has
// collapsed, the two change roles instead, so that the pool ends up with its best connections.
func (p *connPool) trimSpare(spare *conn, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !spare.spare.Load() || !spare.alive() {
		return
	}

	sendShare := p.sendShare()
	for _, c := range p.conns {
		slower := c.window(sendShare) < collapsedWindow && spare.window(sendShare) >= collapsedWindow
		if slower && c.alive() && !c.spare.Load() {
			c.spare.Store(true)
			spare.spare.Store(false)
			return
		}
	}

	if spare.idleDuration(now) >= spareTimeout {
		spare.retired.Store(true)
	}
}

// retireSiblings retires the whole pool of a connection whose peer has gone, if that pool has spares. Otherwise each of
// them would fail a request before the pool dialed again.
func (c *conn) retireSiblings() {
	for _, o := range c.siblings() {
		o.retired.Store(true)
	}
}

// siblings returns the connections of c's pool that take the same path, including c. It returns none for a pool without spares.
func (c *conn) siblings() []*conn {
	p := c.pool.Load()
	if p == nil {
		return nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.ContainsFunc(p.conns, func(o *conn) bool { return o.spare.Load() }) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.conns), func(o *conn) bool {
		return o.relayed != c.relayed || tunnelOf(o.quicConn) != nil
	})
}

// lossExplainsDelay reports whether the peer has just replied on a congested pool. A late reply on one of its connections
// then says nothing about the others.
func (c *conn) lossExplainsDelay() bool {
	p := c.pool.Load()
	return p != nil && p.congestion.recent() && time.Since(time.Unix(0, p.lastReply.Load())) < c.rtt()
}
