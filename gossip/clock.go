package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
)

const (
	// maxSubmitClockSkew is how far the timestamp of a submitted record may be ahead of the node's clock. Clocks
	// synchronized by NTP differ by a few milliseconds.
	maxSubmitClockSkew = 500 * time.Millisecond

	// maxReplicatedClockSkew is how far the timestamp of a replicated record may be ahead of the node's clock; later
	// records are deferred. A wrong clock is usually off by hours. Accepting its records immediately orders subsequent
	// writes after them, and lets a node with a slow clock still receive revocations. Certificates are renewed with 15
	// of their 30 days left, so they remain valid at such timestamps.
	maxReplicatedClockSkew = 7 * 24 * time.Hour

	// MaxClockOff is the maximum offset of a node's clock from the median of its peers. Beyond it, the node rejects all
	// submissions except revocations and its announcements as the primary of a function's state.
	MaxClockOff = maxSubmitClockSkew

	maxClockSamples = 64              // maximum number of peers whose clock offsets are tracked
	clockSampleTTL  = 2 * time.Minute // lifetime of an offset sample; active peers are sampled several times within it
)

// hybridClock is this node's hybrid logical clock. It also tracks the clock offsets of peers.
type hybridClock struct {
	epochStart            record.HLC                     // when the cluster was created or last restored
	lastTimestamp         record.HLC                     // latest timestamp issued or observed
	latestRecordTimestamp record.HLC                     // latest timestamp observed in a record
	peerOffsets           map[perigee.NodeID]clockSample // latest sample for each peer

	// The results of judge.
	verdict    clustertime.Verdict
	correction time.Duration
	judgedAt   time.Time
}

// clockSample is a peer's clock minus ours.
type clockSample struct {
	offset    time.Duration
	sampledAt time.Time
}

// now returns a timestamp later than any issued or observed so far. The exception is timestamps that were issued while
// the wall clock was ahead and never used in a record: they are forgotten once the clock is corrected.
func (c *hybridClock) now(t time.Time) record.HLC {
	if durationAhead(c.lastTimestamp, t) > maxSubmitClockSkew && durationAhead(c.lastTimestamp, c.latestRecordTimestamp.Time()) > maxSubmitClockSkew {
		c.lastTimestamp = c.latestRecordTimestamp
	}
	c.lastTimestamp = c.lastTimestamp.Next(t)
	return c.lastTimestamp
}

// clampToEpochStart returns now, or the time when the cluster was created or last restored if that is later. The
// founding node's clock may have been ahead.
func (c *hybridClock) clampToEpochStart(now time.Time) time.Time {
	if began := c.epochStart.Time(); now.Before(began) {
		return began
	}
	return now
}

// observe advances the clock so that future timestamps are later than h.
func (c *hybridClock) observe(h record.HLC) {
	c.lastTimestamp, c.latestRecordTimestamp = max(c.lastTimestamp, h), max(c.latestRecordTimestamp, h)
}

// sampleOffset records a peer's clock offset. The peer read its clock between sent and received.
func (c *hybridClock) sampleOffset(peer perigee.NodeID, theirs, sent, received time.Time) {
	middle := sent.Add(received.Sub(sent) / 2)
	slack := received.Sub(sent) / 2 // measurement uncertainty
	by := theirs.Sub(middle)
	switch {
	case by > slack:
		by -= slack
	case by < -slack:
		by += slack
	default:
		by = 0
	}
	if c.peerOffsets == nil {
		c.peerOffsets = map[perigee.NodeID]clockSample{}
	}
	if _, known := c.peerOffsets[peer]; !known && len(c.peerOffsets) >= maxClockSamples {
		return
	}
	c.peerOffsets[peer] = clockSample{by, received}
}

// removePeerSample drops the clock offset of a departed peer.
func (c *hybridClock) removePeerSample(peer perigee.NodeID) {
	delete(c.peerOffsets, peer)
}

// expireOffsets drops old samples, so that a departed peer with a wrong clock stops affecting the median.
func (c *hybridClock) expireOffsets(now time.Time) {
	maps.DeleteFunc(c.peerOffsets, func(_ perigee.NodeID, o clockSample) bool {
		return now.Sub(o.sampledAt).Abs() > clockSampleTTL || clustertime.Jumped(o.sampledAt, now)
	})
}

// skew returns this node's offset from the median of all clocks, including its own. It is positive if this node is
// behind. With a single peer there is no majority, so both nodes report the full difference.
func (c *hybridClock) skew() time.Duration {
	all := []time.Duration{0}
	for _, o := range c.peerOffsets {
		all = append(all, o.offset)
	}
	slices.SortFunc(all, func(a, b time.Duration) int { return cmp.Compare(a, b) })
	low, high := all[(len(all)-1)/2], all[len(all)/2]
	switch {
	case low > 0:
		return low
	case high < 0:
		return high
	case len(all) == 2:
		return low + high // one of the two is this node's own offset, zero
	}
	return 0
}

// hasEnoughSamples reports whether the clocks of two peers were sampled, or of all peers if there are fewer.
func (c *hybridClock) hasEnoughSamples(peers int) bool { return len(c.peerOffsets) >= min(2, peers) }

// checkTimestamp rejects a record with a future timestamp, and any record but a revocation while this node's clock is
// skewed. A timestamp directly after the latest stored record does not count as future, because stored records can be
// ahead of a corrected clock. A record.Primary is exempt like a revocation: a failover must not depend on clocks, and its
// number orders it among the claims of other nodes.
func (c *hybridClock) checkTimestamp(e *recordEntry, now time.Time) *RefusedError {
	if off := c.skew(); off.Abs() > MaxClockOff && e.rec.Kind != record.KindRevoke && e.rec.Kind != record.KindPrimary {
		if len(c.peerOffsets) == 1 {
			for peer := range c.peerOffsets {
				return newRefusedError(RuleClock, "this node's clock shows %s but the clock of %s shows %s, and there is no third node to decide which is right: correct the wrong one (NTP), then try again; until then both nodes reject all changes except revocations",
					formatTime(now), peer, formatTime(now.Add(off)))
			}
		}
		return newRefusedError(RuleClock, "this node's clock shows %s and differs from its peers' by %s: correct it (NTP), or run the command on another node",
			formatTime(now), off.Round(time.Millisecond))
	}
	if h := e.rec.HLC; durationAhead(h, now) > maxSubmitClockSkew && durationAhead(h, c.latestRecordTimestamp.Time()) > time.Millisecond {
		return newRefusedError(RuleClock, "the record's timestamp is %s, but this node's clock shows %s: run the command again; if the error persists, correct the clock of the node you are connected to (NTP)",
			formatTime(h.Time()), formatTime(now))
	}
	return nil
}

func durationAhead(h record.HLC, now time.Time) time.Duration { return h.Time().Sub(now) }
