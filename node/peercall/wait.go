package peercall

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// Pause sleeps for d or until ctx is canceled.
func Pause(ctx context.Context, d time.Duration) { backoff.Sleep(ctx, d) }

// Await calls f until it returns true, again after each change of the View, and gives up after limit.
func Await(ctx context.Context, g *gossip.Gossip, limit time.Duration, f func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	changed := g.Watch(ctx)
	for !f() {
		<-changed // closed when ctx is canceled
		if ctx.Err() != nil {
			return f()
		}
	}
	return true
}
