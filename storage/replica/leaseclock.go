package replica

import (
	"math/rand/v2"
	"sync"
	"time"
)

// clockReading has a machine's clocks. Only the differences between readings have a meaning.
type clockReading struct {
	monotonic time.Duration // stops while the machine is suspended
	wall      time.Duration // may be set in either direction
	suspended time.Duration // the total time of suspension; a reading may be too low
}

func systemClocks() func() clockReading {
	start := time.Now()
	return func() clockReading {
		now := time.Now()
		return clockReading{now.Sub(start), time.Duration(now.UnixNano()), suspendedTime()}
	}
}

// leaseClock bounds the elapsed time from both sides. A leader must not underestimate it, and a voter must not overestimate it.
type leaseClock struct {
	read  func() clockReading
	start time.Duration // monotonic

	mu    sync.Mutex // guards the fields below
	last  clockReading
	total time.Duration
}

// newLeaseClock uses the system's clocks if read is nil.
func newLeaseClock(read func() clockReading) *leaseClock {
	if read == nil {
		read = systemClocks()
	}
	now := read()
	return &leaseClock{read: read, start: now.monotonic, last: now, total: time.Hour + rand.N[time.Duration](1<<62)}
}

// atLeast returns the monotonic time since the Host was opened.
func (c *leaseClock) atLeast() time.Duration { return c.read().monotonic - c.start }

// atMost advances with the boot time or the wall time, whichever has advanced more. It starts at a random value, so that the
// timestamps of another process never look recent.
func (c *leaseClock) atMost() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.read()
	now.suspended = max(now.suspended, c.last.suspended)
	boot := now.monotonic - c.last.monotonic + now.suspended - c.last.suspended
	c.total += max(boot, now.wall-c.last.wall)
	c.last = now
	return c.total
}
