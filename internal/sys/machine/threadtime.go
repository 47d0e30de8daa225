package machine

import "time"

// ThreadTime returns the CPU time of the current thread, which does not grow while the thread waits for a busy machine.
// The caller must have locked its goroutine to the thread.
func ThreadTime() time.Duration { return cpuTime() }
