package gossip

import (
	"cmp"
	"context"
	"time"
)

// Verify checks records as Submit would, and stores nothing. It is safe for concurrent use.
func (g *Gossip) Verify(records ...[]byte) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, err := g.core.validateSubmission(time.Now(), records)
	return err
}

// Learn imports records as if a peer had pushed them. Unlike Submit, it accepts any record whose key was authorized at
// the record's timestamp. It is safe for concurrent use.
func (g *Gossip) Learn(ctx context.Context, records ...[]byte) error {
	reply, err := stepAndWait(ctx, g, g.replyChans, func(number uint64) Event {
		return Asked{Number: number, Message: NewPush(records, nil, ReachOne)}
	})
	return cmp.Or(err, reply.Err)
}
