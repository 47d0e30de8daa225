package peerlink

import (
	"maps"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// This file holds the rule for peers that send no packets; see "Silence" in the package documentation.

const (
	// SilenceLimit is how long a peer that is down must have been silent before its exchanges end. Membership alone is too
	// quick, because it can declare a node dead that is back after three seconds. QUIC doubles the pause between
	// retransmissions, so the first packet after such an outage may take as long again.
	SilenceLimit = 7 * time.Second

	// unresponsiveGracePeriod is how long a working connection may take to answer a ping. It allows about three QUIC
	// retransmissions, which start after two round trips and back off exponentially.
	unresponsiveGracePeriod = time.Second

	// quietConnTime is how long a connection with open streams may receive nothing before it is tested.
	quietConnTime = idlePingInterval + 2*pathTick
)

// silenceTable records since when each peer has been silent. It covers the peers that were recently connected or dialed,
// since no other has a reason to send anything. It is safe for concurrent use.
type silenceTable struct {
	mu     sync.Mutex // guards byPeer
	byPeer map[perigee.NodeID]peerSilence
}

type peerSilence struct {
	since    time.Time
	wantedAt time.Time // when the peer last had a connection or was dialed
}

// note records that packets from a peer are expected, and whether any have arrived.
func (t *silenceTable) note(id perigee.NodeID, arrived bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()

	s, known := t.byPeer[id]
	if arrived || !known {
		s.since = now
	}
	s.wantedAt = now
	t.byPeer[id] = s
}

func (t *silenceTable) duration(id perigee.NodeID) (_ time.Duration, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	s, known := t.byPeer[id]
	return time.Since(s.since), known
}

func (t *silenceTable) forgetUnwanted(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()

	maps.DeleteFunc(t.byPeer, func(_ perigee.NodeID, s peerSilence) bool { return now.Sub(s.wantedAt) > SilenceLimit })
}

// Gone reports whether a peer is no longer worth waiting for. Either it is down and has been silent for SilenceLimit, or it
// has been silent for Config.IdleTimeout.
func (l *Link) Gone(id perigee.NodeID) bool {
	silence, known := l.silence.duration(id)
	if !known {
		return l.cfg.Down(id)
	}
	return silence >= l.cfg.IdleTimeout || (silence >= SilenceLimit && l.cfg.Down(id))
}

// watchSilence records which peers have sent packets since the last tick, and closes the connections to those that are gone.
func (l *Link) watchSilence(now time.Time, conns []*conn) {
	for _, c := range conns {
		if c.proto.betweenNodes() {
			l.silence.note(c.claims.ID, c.arrivals.update(c.packetsReceived(), now), now)
		}
	}
	l.silence.forgetUnwanted(now)

	for _, c := range conns {
		dialedHere := c.outbound && c.proto.isShared()
		if !dialedHere || now.Sub(c.arrivals.last) < quietConnTime {
			continue
		}

		// QUIC applies the idle timeout itself, and also knows about packets that arrived while this process was paused.
		switch {
		case l.cfg.Down(c.claims.ID) && l.Gone(c.claims.ID):
			l.spawn(func() { c.close(closeCodeUnresponsive, "the peer is down and has stopped sending packets") })
		case c.answersDirectPings && c.streams.Load() > 0:
			l.sendPing(c, datagramPing, resetPadding)
		}
	}
}

// arrivals tracks when a connection last received a packet. Only watchSilence uses it.
type arrivals struct {
	packets uint64
	last    time.Time
}

func (a *arrivals) update(packets uint64, now time.Time) (arrived bool) {
	if packets == a.packets {
		return false
	}
	a.packets, a.last = packets, now
	return true
}

// isSilent reports whether the peer has shown no sign of life since the connection had received seen packets. A worker that
// is merely slow still acknowledges packets.
func (c *conn) isSilent(seen uint64) bool {
	return c.packetsReceived() == seen && !c.lossExplainsDelay()
}

// retireIfSilent makes the next request dial again, and so try other paths. Open exchanges continue.
func (l *Link) retireIfSilent(c *conn, seen uint64) {
	if c.isSilent(seen) && c.retire() {
		l.log.Info("peer is unresponsive", "peer", string(c.claims.ID))
	}
}

// bypassUnlessAnswered is for a connection whose peer has been reached over another path. It marks the connection as
// bypassed if that answers no ping within unresponsiveGracePeriod plus a round trip.
func (l *Link) bypassUnlessAnswered(c *conn) {
	for end := time.Now().Add(unresponsiveGracePeriod + c.rtt() + l.starvation.slack()); time.Now().Before(end); {
		l.ping(c, time.Now(), 0)
		if !backoff.Sleep(l.runCtx, pathTick) {
			return
		}
		if _, unanswered := c.pings.pending(); unanswered == 0 {
			return
		}
	}
	c.markBypassed()
}
