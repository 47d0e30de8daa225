// Package backoff computes the delays between attempts, and waits for them or for the next round of a periodic job.
package backoff

import (
	"context"
	"time"
)

// Next returns twice the previous delay, but at least first and at most limit. The delay before any failure is 0.
func Next(previous, first, limit time.Duration) time.Duration {
	return min(max(first, 2*previous), limit)
}

// After returns the delay that Next reaches after a number of consecutive failures.
func After(failures int, first, limit time.Duration) (delay time.Duration) {
	for ; failures > 0 && delay < limit; failures-- {
		delay = Next(delay, first, limit)
	}
	return delay
}

// Sleep waits for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Every calls round at each interval, the first time after one interval, until ctx is done.
func Every(ctx context.Context, interval time.Duration, round func(context.Context)) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			round(ctx)
		}
	}
}
