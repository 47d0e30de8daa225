package peerlink

import (
	"sync"

	"github.com/quic-go/quic-go"
)

// streamCreditBatcher returns QUIC stream credits to the peer in batches. Returning each one separately costs a
// MAX_STREAMS packet and its acknowledgement, which is half the packets of a short exchange.
type streamCreditBatcher struct {
	mu              sync.Mutex // guards finishedStreams
	finishedStreams []*quic.Stream
}

// streamCreditBatchSize returns the batch size for a stream limit: 1% of the limit, between 1 and 64.
func streamCreditBatchSize(limit int) int { return min(max(1, limit/100), 64) }

// streamFinished records a finished stream and releases the credits once a batch is full. Up to batch-1 credits are
// withheld, so inboundQUICConfig raises the advertised limit by that amount.
func (c *streamCreditBatcher) streamFinished(st *quic.Stream, batch int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finishedStreams = append(c.finishedStreams, st)
	if len(c.finishedStreams) < batch {
		return
	}
	for _, st := range c.finishedStreams {
		st.ReleaseStreamCredit()
	}
	clear(c.finishedStreams)
	c.finishedStreams = c.finishedStreams[:0]
}
