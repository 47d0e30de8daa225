package runtime

import (
	"context"
	"testing"
	"time"
)

func TestStartupLimitCountsCPUTimeAndWaitsButNotTimeWithoutCPU(t *testing.T) {
	const limit = 100 * time.Millisecond
	for name, guest := range map[string]func(ctx context.Context, await func(func())){
		"computes": func(ctx context.Context, _ func(func())) {
			for ctx.Err() == nil {
			}
		},
		"waits for ever": func(ctx context.Context, await func(func())) { await(func() { <-ctx.Done() }) },
		"sleeps often": func(ctx context.Context, await func(func())) {
			for ctx.Err() == nil {
				await(func() { time.Sleep(limit / 10) })
			}
		},
	} {
		ctx, clock, stop := limitStartup(t.Context(), limit)
		await := clock.countWaits(func(wait func()) { wait() })
		time.Sleep(2 * limit) // like a guest that is not scheduled
		if ctx.Err() != nil {
			t.Errorf("a guest that got no CPU was aborted: %v", context.Cause(ctx))
		}
		guest(ctx, await)
		if cause := context.Cause(ctx); cause != errDeadline {
			t.Errorf("a guest that %s ended with %v, want its deadline", name, cause)
		}
		stop()
	}
}

func TestStartupClockAddsUpWaits(t *testing.T) {
	clock := &startupClock{cpuTime: func() time.Duration { return 0 }}
	await := clock.countWaits(func(wait func()) { wait() })
	for range 5 {
		await(func() { time.Sleep(time.Millisecond) })
	}
	if used := clock.used(); used < 5*time.Millisecond {
		t.Errorf("five waits of 1 ms count as %v", used)
	}
}
