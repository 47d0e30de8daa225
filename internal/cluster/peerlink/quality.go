package peerlink

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
)

// qualityPeriod is half of the time that Link.Quality covers.
const qualityPeriod = 30 * time.Second

// Quality describes the traffic with a peer during the last 30 to 60 seconds.
type Quality struct {
	Peer perigee.NodeID

	// Exchanges counts forwarded requests and control calls in both directions. Slow counts those that the peer accepted
	// late or never although it was reachable, and those whose body could not leave this node in time. The time that a
	// function runs, or that a client takes to read, does not count.
	Exchanges, Slow uint64

	PacketsSent, PacketsLost uint64
}

func (q *Quality) add(o Quality) {
	q.Exchanges += o.Exchanges
	q.Slow += o.Slow
	q.PacketsSent += o.PacketsSent
	q.PacketsLost += o.PacketsLost
}

// Quality returns an entry for each peer with recent traffic, sorted by peer. It lags by a few seconds.
func (l *Link) Quality() (all []Quality) {
	l.quality.mu.Lock()
	defer l.quality.mu.Unlock()
	for peer, periods := range l.quality.byPeer {
		sum := Quality{Peer: peer}
		sum.add(periods[0])
		sum.add(periods[1])
		all = append(all, sum)
	}
	slices.SortFunc(all, func(a, b Quality) int { return cmp.Compare(a.Peer, b.Peer) })
	return all
}

// qualityLog sums the counters of connections by peer.
type qualityLog struct {
	mu          sync.Mutex                    // guards the rest
	byPeer      map[perigee.NodeID][2]Quality // the current period and the one before
	periodStart time.Time
}

// connCounters holds what a connection adds to the qualityLog.
type connCounters struct {
	exchanges, slow atomic.Uint64 // since the last collection

	packetsSent, packetsLost uint64 // at the last collection; guarded by qualityLog.mu
}

// collectQuality adds the counters of a connection to the log and the metrics.
func (l *Link) collectQuality(c *conn) {
	if !c.proto.betweenNodes() {
		return
	}
	l.quality.mu.Lock()
	defer l.quality.mu.Unlock()

	stats, counters := c.quicConn.ConnectionStats(), &c.counters
	lost := max(stats.PacketsLost, counters.packetsLost) // quic-go may take a loss back
	change := Quality{
		Exchanges:   counters.exchanges.Swap(0),
		Slow:        counters.slow.Swap(0),
		PacketsSent: stats.PacketsSent - counters.packetsSent,
		PacketsLost: lost - counters.packetsLost,
	}
	counters.packetsSent, counters.packetsLost = stats.PacketsSent, lost

	periods := l.quality.byPeer[c.claims.ID]
	periods[0].add(change)
	l.quality.byPeer[c.claims.ID] = periods

	l.metrics.slowExchanges.Add(float64(change.Slow))
	l.metrics.quicPacketsSent.Add(float64(change.PacketsSent))
	l.metrics.quicPacketsLost.Add(float64(change.PacketsLost))
}

// isLossy reports whether more than 0.05 % of the recent packets to a peer were lost. One lost packet is no evidence.
func (q *qualityLog) isLossy(peer perigee.NodeID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	sum := q.byPeer[peer][0]
	sum.add(q.byPeer[peer][1])
	return sum.PacketsLost > max(1, sum.PacketsSent/2000)
}

// rotate starts a new period if one is due, and forgets the peers without traffic.
func (q *qualityLog) rotate(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if now.Sub(q.periodStart) < qualityPeriod {
		return
	}

	q.periodStart = now
	for peer, periods := range q.byPeer {
		if periods[0] == (Quality{}) {
			delete(q.byPeer, peer)
		} else {
			q.byPeer[peer] = [2]Quality{1: periods[0]}
		}
	}
}

// isSlow reports whether a wait is longer than slow start and a few lost packets can explain.
func (c *conn) isSlow(wait time.Duration) bool {
	return wait > time.Second && wait > time.Second+5*c.quicConn.ConnectionStats().MinRTT
}

// countSlow counts the stream's exchange as slow, at most once. A peer whose connection has failed is
// down rather than slow, which the membership protocol reports.
func (s *stream) countSlow() {
	if s.conn.alive() && !s.countedSlow.Swap(true) {
		s.conn.counters.slow.Add(1)
	}
}

// noteWriteTime judges how long the start of a body has waited to be sent. That part fits into the receiver's window, so a
// slow reader cannot be the cause.
func (s *stream) noteWriteTime(took time.Duration) {
	if s.send.written > unknownSourceWindow-maxControlFrameBytes { // the margin is for frames that written omits
		return
	}
	s.send.startDelay += took
	if s.conn.isSlow(s.send.startDelay) {
		s.countSlow()
	}
}
