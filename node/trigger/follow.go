package trigger

import (
	"context"
	"sync"
	"time"
)

const lookEvery = 5 * time.Second // at what is to be followed, beside each change of the View

// rolloutLag is the delay of a second check after the View changes. Rollout progress is computed from the
// View asynchronously, so the first check may not see it yet.
const rolloutLag = 250 * time.Millisecond

// Follow runs follow for each key of what mine returns, as long as mine returns the key and until ctx ends. It returns
// when all have ended. A key that comes back, or whose follow ended by itself, is followed anew after that, not before:
// two would do the same work. changed gets a value when mine may return something else.
func Follow[K comparable, V any](ctx context.Context, changed <-chan struct{}, mine func() map[K]V, follow func(context.Context, K, V)) {
	var all sync.WaitGroup
	defer all.Wait()
	stops, ended := map[K]context.CancelFunc{}, make(chan K)
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		now := mine()
		for k, stop := range stops {
			if _, ok := now[k]; !ok {
				stop()
			}
		}
		for k, v := range now {
			if stops[k] != nil {
				continue
			}
			following, stop := context.WithCancel(ctx)
			stops[k] = stop
			all.Go(func() {
				follow(following, k, v)
				select {
				case ended <- k:
				case <-ctx.Done():
				}
			})
		}
		select {
		case k := <-ended:
			stops[k]()
			delete(stops, k)
		case <-changed:
			tick.Reset(rolloutLag)
		case <-tick.C:
			tick.Reset(lookEvery)
		case <-ctx.Done():
		}
	}
}

// Wait returns after d, or sooner when news comes or ctx ends.
func Wait(ctx context.Context, news <-chan struct{}, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-news:
	case <-timer.C:
	case <-ctx.Done():
	}
}
