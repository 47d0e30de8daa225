package replica

import "time"

// echo dates a peer's pings on this node's clock. The time of arrival says little: after a pause of this process or a
// stall of the network, old messages arrive as if they were new.
//
// In a ping, term is the sender's clock in nanoseconds. applied is the receiver's: the last term that the sender got from
// it, plus the time since. That is never later than the moment of sending.
type echo struct {
	start time.Time // this node's clock is start plus the elapsed time, so that setting the wall clock has no effect

	peerClock   uint64 // from the peer's last ping; 0 if it had none
	peerClockAt time.Time
	sent        time.Time // the peer sent its last ping at this time or later
}

func newEcho() echo { return echo{start: time.Now(), sent: time.Now()} }

func (c *echo) stamp(ping *envelope) {
	ping.term = uint64(c.start.UnixNano() + int64(time.Since(c.start)))
	if c.peerClock != 0 {
		ping.applied = c.peerClock + uint64(time.Since(c.peerClockAt))
	}
}

func (c *echo) note(ping envelope) {
	c.peerClock, c.peerClockAt = ping.term, time.Now()
	if ping.applied != 0 { // an earlier process with another clock may have sent the time that the peer echoes
		c.sent = c.start.Add(min(time.Duration(int64(ping.applied)-c.start.UnixNano()), time.Since(c.start)))
	}
}

// receivedUpTo returns a time such that all control messages that the peer sent before it have arrived.
func (p *peer) receivedUpTo() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.echo.peerClock == 0 {
		return p.heard
	}
	return p.echo.sent
}

// estimateSent returns when a message that has just arrived was sent. That is now, unless the pings before it were late.
func (p *peer) estimateSent() time.Time {
	if sent := p.receivedUpTo(); time.Since(sent) > 2*pingInterval {
		return sent
	}
	return time.Now()
}
