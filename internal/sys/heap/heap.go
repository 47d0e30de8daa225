// Package heap tunes how Go manages a node's memory: the frequency of garbage collection and the growth of stacks.
package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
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

type gcTuner struct {
	minGrowthBytes uint64
	gcPercent      int
}

// gcSentinel is allocated and immediately dropped, so that its cleanup runs after the next collection. It contains a
// pointer because the runtime batches tiny pointer-free objects, which delays their cleanup.
type gcSentinel struct{ _ *gcSentinel }

// adjustGCPercent adapts GOGC to the live heap size, now and after every collection.
func adjustGCPercent(f *gcTuner) {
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
