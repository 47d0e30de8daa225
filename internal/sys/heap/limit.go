package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	// minHeadroomBytes is the least allocation between two collections that the limit allows.
	minHeadroomBytes = 2 * minHeapGrowthBytes
	// limitStepBytes rounds the limit up, because each change stops the world.
	limitStepBytes = 8 << 20
)

// Limit makes the garbage collector keep Go's memory near a target, instead of letting large buffers double it. A fixed
// limit would make a process that needs more collect without pause, so the limit rises and falls with the memory in use.
//
// Limit does nothing if GOMEMLIMIT is set, or the target is 0. Call it once.
func Limit(targetBytes int64) {
	if os.Getenv("GOMEMLIMIT") == "" && targetBytes > 0 {
		adjustLimit(&limiter{target: targetBytes})
	}
}

type limiter struct{ target, current int64 }

// adjustLimit sets the limit, now and after every collection.
func adjustLimit(l *limiter) {
	if limit := max(l.target, readUsage().leastLimit()); limit != l.current {
		l.current = limit
		debug.SetMemoryLimit(limit)
	}
	runtime.AddCleanup(new(gcSentinel), adjustLimit, l)
}

// usage is the memory that a collection cannot free, in bytes.
type usage struct {
	live     int64 // reachable objects
	overhead int64 // stacks, fragmentation and the runtime's own data
	scanned  int64 // the part of both that has pointers
}

func readUsage() usage {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/total:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)

	value := func(i int) int64 { return int64(samples[i].Value.Uint64()) }
	return usage{live: value(0), scanned: value(1), overhead: value(2) - value(3) - value(4) - value(5)}
}

// leastLimit returns the lowest limit that keeps collections cheap. Their cost depends on the bytes that they scan, so a heap
// of pointers may still double, while one of buffers grows by a quarter.
func (u usage) leastLimit() int64 {
	limit := u.live + u.overhead + max(u.scanned, u.live/4, minHeadroomBytes)
	return (limit/limitStepBytes + 1) * limitStepBytes
}
