package trigger

import (
	"context"
	"sync"
	"time"
)

const reconcileInterval = 5 * time.Second // how often Follow checks for new work if it is not signaled

// rolloutRecheckDelay is the delay of a second check after the View changes. Rollout progress is computed from the
// View asynchronously, so the first check may not see it yet.
const rolloutRecheckDelay = 250 * time.Millisecond

// Follow keeps one goroutine running for each key that assignedKeys returns. The goroutine calls work, and is
// canceled when its key is no longer returned. A key is restarted only after its previous goroutine has exited, so that
// two never do the same work. changed signals that the set of keys may have changed. Follow returns once ctx is
// canceled and all goroutines have exited.
func Follow[K comparable, V any](ctx context.Context, changed <-chan struct{}, assignedKeys func() map[K]V, work func(context.Context, K, V)) {
	var all sync.WaitGroup
	defer all.Wait()
	stops, ended := map[K]context.CancelFunc{}, make(chan K)
	tick := time.NewTicker(reconcileInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		now := assignedKeys()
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
				work(following, k, v)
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
			tick.Reset(rolloutRecheckDelay)
		case <-tick.C:
			tick.Reset(reconcileInterval)
		case <-ctx.Done():
		}
	}
}

// Wait blocks until d has passed, wake is ready or ctx is canceled.
func Wait(ctx context.Context, wake <-chan struct{}, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-wake:
	case <-timer.C:
	case <-ctx.Done():
	}
}
