// Package heap tunes how Go manages the memory of a node or a command: the frequency of garbage collection and the growth of stacks.
package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// defaultGCPercent is the runtime's default GOGC, which lets the heap double between collections.
const defaultGCPercent = 100

// minHeapGrowthBytes is the minimum number of bytes allocated between collections.
const minHeapGrowthBytes = 16 << 20

// TuneGC tunes the garbage collector to allow at least 16 MiB of allocation between collections. A node's live heap is
// only a few megabytes, so a busy gateway would otherwise collect many times per second. Larger heaps keep the default
// setting, so the memory cost is at most 16 MiB. TuneGC does nothing if GOGC is set. Call it once.
func TuneGC() {
	if os.Getenv("GOGC") == "" {
		adjustGCPercent(&gcTuner{minGrowthBytes: minHeapGrowthBytes, gcPercent: defaultGCPercent})
	}
}

// streamingGCPercent costs little, because buffers without pointers need no scan.
const streamingGCPercent = 25

// TuneForStreaming is the alternative to TuneGC for a command that passes large buffers on and drops them. It keeps the heap
// close to its live size, and does nothing if GOGC is set.
func TuneForStreaming() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(streamingGCPercent)
	}
}

// burstGrowthBytes lets the bundler build a program of 4 MiB with three collections.
const burstGrowthBytes = 256 << 20

// TuneForBurst allows 256 MiB of allocation between collections until stop is called. It is for short work whose heap grows
// quickly and is full of pointers, such as syntax trees, which every collection on the way would scan again. It does nothing
// if GOGC is set. A process that calls it must not use the other tunings.
func TuneForBurst() (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}

	f := &gcTuner{minGrowthBytes: burstGrowthBytes, gcPercent: defaultGCPercent}
	adjustGCPercent(f)
	return f.stop
}

type gcTuner struct {
	minGrowthBytes uint64

	mu        sync.Mutex // guards the fields below
	gcPercent int
	isStopped bool
}

func (f *gcTuner) stop() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isStopped = true
	debug.SetGCPercent(defaultGCPercent)
}

// gcSentinel is allocated and immediately dropped, so that its cleanup runs after the next collection. It contains a
// pointer because the runtime batches tiny pointer-free objects, which delays their cleanup.
type gcSentinel struct{ _ *gcSentinel }

// adjustGCPercent adapts GOGC to the live heap size, now and after every collection.
func adjustGCPercent(f *gcTuner) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isStopped {
		return
	}

	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	if p := gcPercentFor(f.minGrowthBytes, live[0].Value.Uint64()); gcPercentDiffers(p, f.gcPercent) {
		f.gcPercent = p
		debug.SetGCPercent(p)
	}
	runtime.AddCleanup(new(gcSentinel), adjustGCPercent, f)
}

// gcPercentFor returns the GOGC value that lets the live heap grow by floor bytes, clamped to between 100 and 1000.
func gcPercentFor(floor, live uint64) int {
	return int(max(defaultGCPercent, min(floor*100/max(live, 1), 10*defaultGCPercent)))
}

// gcPercentDiffers reports whether two GOGC values differ enough to justify a stop-the-world pause.
func gcPercentDiffers(a, b int) bool {
	return max(a, b)*10 > min(a, b)*11 || (min(a, b) == defaultGCPercent && a != b)
}
