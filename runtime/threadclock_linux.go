package runtime

import (
	"time"

	"golang.org/x/sys/unix"
)

// threadCPUClock returns a function that reports the CPU time that the calling thread has used since this call. Any
// thread may call the function. The result is nil if the kernel does not provide the clock.
func threadCPUClock() func() time.Duration {
	const perThreadSchedulerClock = 6 // as in pthread_getcpuclockid
	id := int32(^unix.Gettid()<<3 | perThreadSchedulerClock)
	var start unix.Timespec
	if unix.ClockGettime(id, &start) != nil {
		return nil
	}
	return func() time.Duration {
		now := start
		_ = unix.ClockGettime(id, &now) // It only fails once the thread has ended.
		return time.Duration(now.Nano() - start.Nano())
	}
}
