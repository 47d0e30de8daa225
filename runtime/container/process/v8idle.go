package process

import "time"

// A start of V8 costs as much as about ten pages save, so its process has no idle timeout. It rarely runs code between requests.
// The node therefore does not bill that time.

// busyTime adds up the time during which an instance has requests, background work or WebSockets.
type busyTime struct {
	since time.Time // zero while the instance is idle
	total time.Duration
}

// trackBusyLocked must follow each change that makes an instance busy or idle.
func (in *instance) trackBusyLocked(now time.Time) {
	if !in.busy.since.IsZero() {
		in.busy.total += now.Sub(in.busy.since)
	}

	in.busy.since = time.Time{}
	if in.requests+in.sockets > 0 {
		in.busy.since = now
	}
}

// addBusyTime bills a period without requests in which a timer or a socket has run the program's code.
func (in *instance) addBusyTime(d time.Duration) {
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()
	in.busy.total += d
}

// withoutIdleTime returns the part of the usage since the previous call that a function on V8 pays for.
func (in *instance) withoutIdleTime(used Usage) Usage {
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()

	in.trackBusyLocked(time.Now())
	used.Time, in.busy.total = in.busy.total, 0
	if in.pool.unused.Load() {
		return Usage{}
	}

	// Garbage collection and probes take a little CPU time. More than that is the program's own work.
	if used.Time == 0 && used.CPU < MeterInterval/20 {
		used.CPU = 0
	}
	return used
}
