//go:build !linux

package runtime

import "time"

// threadCPUClock returns nil, because this system does not report the CPU time of another thread.
func threadCPUClock() func() time.Duration { return nil }
