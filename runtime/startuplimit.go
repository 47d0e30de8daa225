package runtime

import (
	"context"
	"errors"
	goruntime "runtime"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// errStartupStarved means that a guest's startup was aborted although the guest had not used up its time.
var errStartupStarved = errors.New("the node is too busy to start the function: try again, or reduce the load on the machine")

// startupClock measures the time that a starting guest is responsible for: its CPU time, and the time that it chooses
// to wait. Time during which it is ready to run but gets no CPU does not count, so that a busy node does not refuse a
// function that an idle one accepts.
type startupClock struct {
	cpuTime func() time.Duration // of the guest's thread; nil if the system does not report it
	started time.Time

	mu           sync.Mutex // guards the fields below
	waited       time.Duration
	waitingSince time.Time // zero unless the guest is waiting
}

// A startup that gets too little CPU is aborted within this range of elapsed time, before its deploy times out.
const minStartupWallTime, maxStartupWallTime = time.Minute, 5 * time.Minute

// limitStartup returns a context that ends with errDeadline when a guest that runs on the calling goroutine has used up
// limit, or with errStartupStarved after wallToCPUTimeRatio times as long. The same goroutine must call stop.
func limitStartup(ctx context.Context, limit time.Duration) (_ context.Context, c *startupClock, stop func()) {
	goruntime.LockOSThread()
	c = &startupClock{cpuTime: threadCPUClock(), started: time.Now()}
	ctx, cancelStarved := context.WithTimeoutCause(ctx, min(max(minStartupWallTime, wallToCPUTimeRatio*limit), maxStartupWallTime), errStartupStarved)
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for left := limit; left > 0; left = limit - c.used() {
			if !backoff.Sleep(ctx, max(left, time.Millisecond)) {
				return
			}
		}
		cancel(errDeadline)
	})
	return ctx, c, func() {
		cancelStarved()
		watcher.Wait()
		goruntime.UnlockOSThread()
	}
}

// countWaits returns a replacement for await that adds the duration of each wait to the clock.
func (c *startupClock) countWaits(await func(func())) func(func()) {
	return func(wait func()) {
		await(func() {
			c.setWaitingSince(time.Now())
			defer c.setWaitingSince(time.Time{})
			wait()
		})
	}
}

func (c *startupClock) setWaitingSince(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.waitingSince.IsZero() {
		c.waited += time.Since(c.waitingSince)
	}
	c.waitingSince = t
}

// used returns the time that the guest has used so far.
func (c *startupClock) used() time.Duration {
	if c.cpuTime == nil {
		return time.Since(c.started)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	used := c.cpuTime() + c.waited
	if !c.waitingSince.IsZero() {
		used += time.Since(c.waitingSince)
	}
	return used
}
