package sqlrun

import (
	"runtime"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/machine"
)

// sliceClock measures a time slice. A long slice may be one slow SQL function, or a pause of the process, a busy machine or
// a slow disk. Only the thread's CPU time tells these apart, so the goroutine stays on its thread while the clock runs.
type sliceClock struct {
	running    bool
	began      time.Time
	cpuAtStart time.Duration
}

func (c *sliceClock) start() {
	if !c.running {
		runtime.LockOSThread()
	}
	c.running, c.cpuAtStart, c.began = true, machine.ThreadTime(), time.Now()
}

// stop returns the duration of the slice, or 0 if the clock is not running. Above longestCountedTick, that is the CPU time.
// Shorter slices save the system call.
func (c *sliceClock) stop() time.Duration {
	if !c.running {
		return 0
	}
	took := time.Since(c.began)
	if took > longestCountedTick {
		took = machine.ThreadTime() - c.cpuAtStart
	}
	c.running = false
	runtime.UnlockOSThread()
	return took
}
