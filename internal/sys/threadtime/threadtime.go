// Package threadtime measures the CPU time of a thread, which does not grow while the thread waits for a busy machine.
package threadtime

import "time"

// CPU returns the time for which the current thread has run. The caller must have locked its goroutine to the thread.
func CPU() time.Duration { return cpuTime() }
