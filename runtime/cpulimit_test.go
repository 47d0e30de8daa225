package runtime

import (
	"sync/atomic"
	"testing"
	"time"
)

func TestCPULimitCountsOnlyComputationWithoutProgress(t *testing.T) {
	const limit, step = 30 * time.Second, 100 * time.Millisecond
	for name, tt := range map[string]struct {
		each    guestTimes
		stopped bool
	}{
		"an infinite loop":               {guestTimes{running: step}, true},
		"a loop with short waits":        {guestTimes{running: step, idle: step / 10}, true},
		"a stream that polls":            {guestTimes{running: step, idle: 10 * step}, false},
		"a download that it creates":     {guestTimes{running: step, bytes: 1}, false},
		"a loop of slow queries":         {guestTimes{running: step / 10, idle: step, queries: step}, true},
		"a stream that polls a database": {guestTimes{running: step / 10, idle: 10 * step, queries: step}, false},
		"queries that overlap":           {guestTimes{running: step / 10, idle: step, queries: 16 * step}, true},
	} {
		c := cpuLimit{limit: limit, threads: new(atomic.Int32)}
		c.threads.Store(maxLockedThreads) // so that it goes by these times
		var now guestTimes
		stopped := false
		for !stopped && now.running < 10*limit {
			now = guestTimes{now.running + tt.each.running, now.idle + tt.each.idle, now.bytes + tt.each.bytes, now.queries + tt.each.queries}
			stopped = c.update(now)
		}
		if stopped != tt.stopped || now.running+now.idle <= limit || (tt.each.queries == 0 && now.running <= limit) {
			t.Errorf("%s: stopped is %t after %+v", name, stopped, now)
		}
	}
}

func TestCPULimitIgnoresTimeWithoutACPU(t *testing.T) {
	if threadCPUClock() == nil {
		t.Skip("this system does not report the CPU time of a thread")
	}
	c := cpuLimit{limit: 30 * time.Second, threads: new(atomic.Int32)}
	for hours := range time.Duration(100) {
		if c.update(guestTimes{running: hours * time.Hour}) {
			t.Fatalf("the guest was stopped after %v", c.used)
		}
	}
	locked := c.threads.Load()
	c.end()
	if locked != 1 || c.threads.Load() != 0 {
		t.Errorf("%d threads were locked, and %d still are", locked, c.threads.Load())
	}
}
