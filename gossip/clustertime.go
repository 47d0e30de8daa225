package gossip

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

// ClusterTime returns this node's clock, as judged by those of its peers.
func (g *Gossip) ClusterTime() *clustertime.Clock { return &g.clusterTime }

// isOnlyMember counts members that are down, because a clock that is weeks off makes all of them seem so.
func (g *Gossip) isOnlyMember() bool {
	for id := range g.roster() {
		if id != g.self {
			return false
		}
	}
	return true
}

// judge updates the verdict on this node's clock. Without samples, the last one holds until the clock jumps, so that the
// loss of its peers does not stop a node from expiring data.
func (c *hybridClock) judge(now time.Time, onlyMember bool) {
	var offsets []time.Duration
	for _, sample := range c.peerOffsets {
		if !clustertime.Jumped(sample.sampledAt, now) {
			offsets = append(offsets, sample.offset)
		}
	}
	switch {
	case onlyMember:
		c.verdict, c.correction = clustertime.Trusted, 0
	case len(offsets) > 0 || c.judgedAt.IsZero() || clustertime.Jumped(c.judgedAt, now):
		c.verdict, c.correction = clustertime.Judge(offsets)
	}
	c.judgedAt = now
}

// sampleClock records the time in a peer's response. If the first sample disagrees, it asks a third node immediately.
func (s *syncSession) sampleClock(tell *syncResponse, now time.Time) {
	if clustertime.Jumped(s.syncStartedAt, now) {
		return
	}
	_, known := s.clock.peerOffsets[tell.Node]
	s.clock.sampleOffset(tell.Node, time.UnixMilli(tell.Now), s.syncStartedAt, now)
	if s.clock.verdict != clustertime.Trusted {
		s.effects.Observed = true // which judges the clock again
	}
	if known || len(s.clock.peerOffsets) > 1 || s.clock.skew().Abs() <= clustertime.Tolerance {
		return
	}
	if i := slices.IndexFunc(s.peers, func(p Peer) bool { return p != s.peer && p.ID != tell.Node && !p.Suspect }); i >= 0 {
		s.startSync(now, s.peers[i], s.recordSyncResult)
	}
}
