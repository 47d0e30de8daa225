package clockoffset

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// skippedSeconds is added to each reading of a clock. The assembly code reads it.
var skippedSeconds atomic.Int64

var clockIsWrapped = sync.OnceValue(wrapClock)

// Skip advances this process's wall clock and monotonic clock by whole seconds. Timers fire as if the process had been
// paused for that long, including the one of `go test -timeout`. The times of files and child processes are not affected.
// Unlike testing/synctest, it works with real sockets.
func Skip(d time.Duration) error {
	if !clockIsWrapped() {
		return errors.New("cannot skip time: the kernel provides no vDSO clock")
	}
	skippedSeconds.Add(int64(d / time.Second))
	return nil
}

// wrapClock replaces the Go runtime's pointer to clock_gettime, and reports whether there was one.
func wrapClock() bool
