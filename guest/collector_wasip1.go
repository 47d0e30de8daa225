package guest

import (
	"runtime"
	"runtime/debug"
	"time"
	"unsafe"
)

// Every request starts with the garbage collector's state in the snapshot. If a collection were under way or nearly due
// there, every request would repeat it.

const (
	// maxHeadroom is how much the heap may grow before a request's first collection ends. The gateway reuses an instance
	// whose memory has grown by up to 16 MiB.
	maxHeadroom = 10 << 20

	// Go's defaults for GOGC, and for the heap size below which it does not collect.
	defaultGCPercent   = 100
	defaultHeapMinimum = 4 << 20
)

// gcStats has all the room that debug.ReadGCStats needs. An allocation in that call could end a collection that it has
// not counted.
var gcStats = debug.GCStats{Pause: gcPauses[:0], PauseEnd: gcPauseEnds[:0]}

var (
	gcPauses    [2*len(gcPauseEnds) + 3]time.Duration
	gcPauseEnds [len(runtime.MemStats{}.PauseEnd)]time.Time
)

// hasHeadroom is true if raiseHeapMinimum has taken effect.
var hasHeadroom bool

// countCollections returns the number of finished collections. Each has read the time of day once, for its statistics,
// which the gateway must not mistake for a read by the program.
//
//go:wasmexport perigee_runtime_clock_reads
func countCollections() uint32 {
	debug.ReadGCStats(&gcStats)
	return uint32(gcStats.NumGC)
}

// beforeSnapshot is called after warmUp and any warm-up requests. spare is the number of bytes by which the memory may
// still grow, or 0 if requests do not start from the snapshot.
//
//go:wasmexport perigee_before_snapshot
func beforeSnapshot(spare uint64) {
	percent := debug.SetGCPercent(-1) // waits for a collection that is under way

	// Only a forced collection also finishes sweeping and scavenging. It lets other goroutines run, so a program that has
	// never collected is spared it.
	collected := countCollections() > 0
	heapBytes := uint64(defaultHeapMinimum)
	if collected {
		debug.FreeOSMemory()
		runtime.Gosched() // lets finalizers run, and the collector's goroutines go to sleep
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		heapBytes = stats.HeapAlloc
	}
	if collected || preallocatedExchange == nil {
		preallocate()
	}

	debug.SetGCPercent(percent)
	if percent == defaultGCPercent && spare > 0 {
		raiseHeapMinimum(heapBytes + min(maxHeadroom, spare/8))
	}
}

// raiseHeapMinimum postpones collections until the heap approaches a size. Go has no setting for that. A higher GOGC
// would also multiply the memory of a request that keeps much data, which might then exceed its limit.
//
// Since Go 1.19, the runtime's gcController has begun with the words gcPercent, memoryLimit and heapMinimum. A distinctive
// memory limit reveals where they are. With another layout, nothing matches and nothing changes.
func raiseHeapMinimum(bytes uint64) {
	const marker = 0x7065_7269_6765_6521
	limit := debug.SetMemoryLimit(marker)
	defer debug.SetMemoryLimit(limit) // also recomputes when the next collection is due

	// Variables that start as zero lie between the initialized ones and the heap.
	first := unsafe.Pointer(&gcStats)
	words := unsafe.Slice((*uint64)(first), (uintptr(unsafe.Pointer(preallocatedExchange))-uintptr(first))/8)
	for i := 1; i+1 < len(words); i++ {
		if words[i] == marker && words[i-1] == defaultGCPercent && words[i+1] == defaultHeapMinimum {
			words[i+1], hasHeadroom = max(bytes, defaultHeapMinimum), true
			return
		}
	}
}

// dropHeadroom restores Go's default in a long-lived instance, which would otherwise fill its headroom with garbage.
func dropHeadroom() {
	if hasHeadroom {
		debug.SetGCPercent(defaultGCPercent)
	}
}
