package peerlink

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
)

// All streams of a connection share its congestion window. At 1 % loss, that window averages about 20 KB, whatever the
// capacity of the path. A proxy that uses TCP has a window for each request instead. This file tells when a connection is
// congested, which means that its window holds data back and has left slow start. Traffic then spreads over spare connections:
// new exchanges in sparepool.go, open streams in sparelanes.go, and relayed packets in sparelegs.go.
// stripesend.go spreads the bursts of a single stream.

const (
	// maxSpares limits the spare connections of one pool, lane set or leg. They carry about 100 Mbit/s at 100 ms and 1 % loss.
	maxSpares = 64

	// maxSparesPerNode limits the spare connections that a node dials, whatever the size of the cluster.
	maxSparesPerNode = 512

	maxSpareDials = 4 // concurrent dials for one pool or leg

	// readySpares is how many connections should have room during congestion, so that no traffic waits for a handshake.
	readySpares = 2

	// congestionMemory is how long spare connections get new traffic after the last congestion.
	congestionMemory = 30 * time.Second

	initialWindow   = 32 * packetSize       // the first window of a quic-go connection
	collapsedWindow = initialWindow * 3 / 4 // below this, a new connection is faster
)

// windowGauge compares the bytes that a connection is given in each round trip with its congestion window. It counts bytes
// instead of timing writes, because small writes never block and a busy CPU delays all. It is safe for concurrent use.
type windowGauge struct {
	mu                sync.Mutex // guards the rest
	roundStart        time.Time
	current, previous uint64 // bytes in this round trip and in the one before
	signaled          bool   // congestion has been found in this round trip

	// A burst of delay ends slow start without a loss. That shows only in a full window that fails to grow.
	grownTo   uint64 // the window when it last grew by a quarter
	overflown uint64 // bytes that have found the window full since then
}

// add counts bytes that are about to be sent. If the connection is congested, first is set once per round trip.
func (g *windowGauge) add(n int, s quic.ConnectionStats, now time.Time) (congested, first bool) {
	if s.MinRTT < minRTTForReplacement {
		return false, false
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.advance(s.SmoothedRTT, now)
	g.current += uint64(n)

	// Packets are paced over the round trip, so they wait well before the window is used up.
	if g.current <= s.CongestionWindow*2/3 {
		return false, false
	}

	if s.CongestionWindow > g.grownTo+g.grownTo/4 {
		g.grownTo, g.overflown = s.CongestionWindow, 0
	}
	g.overflown += uint64(n)
	inSlowStart := s.PacketsLost == 0 && (g.overflown <= g.current || g.overflown < 2*s.CongestionWindow)
	if inSlowStart {
		return false, false
	}

	first, g.signaled = !g.signaled, true
	return true, first
}

// advance starts a new round trip if one is due. The caller must hold mu.
func (g *windowGauge) advance(rtt time.Duration, now time.Time) {
	elapsed := now.Sub(g.roundStart)
	if elapsed < rtt {
		return
	}

	g.roundStart, g.previous, g.current, g.signaled = now, g.current, 0, false
	if elapsed >= 2*rtt {
		g.previous = 0
	}
}

// room returns how many more bytes per round trip a connection could take and still survive a loss without congestion.
// It may be negative.
func (c *conn) room(now time.Time) int64 {
	s, g := c.quicConn.ConnectionStats(), &c.gauge
	g.mu.Lock()
	defer g.mu.Unlock()
	g.advance(s.SmoothedRTT, now)
	return int64(s.CongestionWindow*2/5) - int64(max(g.current, g.previous))
}

// congestionMark remembers congestion for congestionMemory. It is safe for concurrent use.
type congestionMark struct{ at atomic.Pointer[time.Time] }

func (m *congestionMark) set(now time.Time) { m.at.Store(&now) }

func (m *congestionMark) recent() bool {
	at := m.at.Load()
	return at != nil && time.Since(*at) < congestionMemory
}

// spawnSpare runs serve, which dials a spare for c and returns when that has closed. owned is the number of spares that the
// caller has already. spawnSpare returns false if no spare is allowed.
func (l *Link) spawnSpare(c *conn, owned int, serve func()) bool {
	// All connections in a tunnel share its TCP window, so more of them gain nothing.
	if tunnelOf(c.quicConn) != nil || c.peerIsCrowded.Load() || !l.reserveSpare(owned) {
		return false
	}

	started := l.spawn(func() {
		defer l.releaseSpare()
		serve()
	})
	if !started {
		l.releaseSpare()
	}
	return started
}

// reserveSpare takes a connection from the node's budget. Nobody may own more than remains, so the first congested paths
// leave some for later ones.
func (l *Link) reserveSpare(owned int) bool {
	remaining := maxSparesPerNode - int(l.spares.Add(1))
	l.metrics.spares.Inc()
	if owned >= maxSpares || owned > remaining {
		l.releaseSpare()
		return false
	}
	return true
}

func (l *Link) releaseSpare() {
	l.spares.Add(-1)
	l.metrics.spares.Dec()
}

// isCrowded reports whether peers should open no more spare connections of a protocol to this node. Half of
// Config.MaxPeers stays free for the connections that they cannot do without.
func (l *Link) isCrowded(p protocol) bool {
	l.conns.mu.RLock()
	defer l.conns.mu.RUnlock()
	return l.conns.inboundCount[p] >= l.cfg.MaxPeers/2
}
