package peerlink

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// flushPollInterval is how often Flush looks for a pong.
const flushPollInterval = 5 * time.Millisecond

// Flush waits until the gateways have read the responses to their forwarded requests, or ctx is done. Call it after the last
// handler has returned. Closing a connection discards the data that is lost on the way, and also the data that a gateway has
// buffered for a slow client.
//
// It does not wait for a gateway that is silent, or is reached over a detour.
func (l *Link) Flush(ctx context.Context) {
	var all sync.WaitGroup
	for _, c := range l.conns.snapshot() {
		if c.proto == protoPeer && !c.outbound && c.answersDirectPings {
			all.Go(func() {
				for l.peerIsReading(ctx, c) && backoff.Sleep(ctx, pathTick) {
				}
			})
		}
	}
	all.Wait()
}

// peerIsReading asks whether the other end of a connection has open streams. It returns false if there is no answer.
func (l *Link) peerIsReading(ctx context.Context, c *conn) bool {
	ctx, cancel := context.WithTimeout(ctx, unresponsiveGracePeriod+3*c.rtt()+l.starvation.slack())
	defer cancel()
	for sent := (time.Time{}); ; {
		if time.Since(sent) >= pathTick {
			sent = time.Now()
			l.ping(c, sent, 0)
		}
		if !backoff.Sleep(ctx, flushPollInterval) || c.quicConn.Context().Err() != nil {
			return false
		}
		if _, unanswered := c.pings.pending(); unanswered == 0 {
			return c.peerHasStreams.Load()
		}
	}
}
