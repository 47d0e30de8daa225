package machine

import "time"

// This part of the package measures the ThreadTime time of a thread, which does not grow while the thread waits for a busy machine.

// ThreadTime returns the time for which the current thread has run. The caller must have locked its goroutine to the thread.
func ThreadTime() time.Duration { return cpuTime() }
