package peerlink

import (
	"sync"

	"github.com/quic-go/quic-go"
)

// credits returns QUIC stream credits to the peer in batches. Returning each one separately costs a MAX_STREAMS packet
// and its acknowledgement, which is half the packets of a short exchange.
type credits struct {
	mu   sync.Mutex // guards held
	held []*quic.Stream
}

// creditBatch returns the batch size for a stream limit: 1% of the limit, between 1 and 64.
func creditBatch(limit int) int { return min(max(1, limit/100), 64) }

// end records a finished stream and releases the credits once a batch is full. Up to batch-1 credits are withheld, so
// serverQUIC raises the advertised limit by that amount.
func (c *credits) end(st *quic.Stream, batch int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = append(c.held, st)
	if len(c.held) < batch {
		return
	}
	for _, st := range c.held {
		st.ReleaseStreamCredit()
	}
	clear(c.held)
	c.held = c.held[:0]
}
