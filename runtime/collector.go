package runtime

import (
	"slices"

	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
)

// The JavaScript engine collects garbage when one of its counters reaches a threshold of up to three times the live data,
// whatever limits.memory is, and it does not collect when an allocation fails. The host therefore lowers the thresholds to
// a share of the memory that is left: after each collection, and whenever the memory grows or is denied.
// A patch of the engine would reach only new deploys.
//
// The engine has no API for them. If an update changes these offsets, the tests in collector_test.go fail.
const (
	engineContextAddress = 2391244 // as in engine.JavaScriptAddresses

	contextRuntimeOffset          = 108
	contextInterruptsOffset       = 1256
	runtimeNurseryLimitOffset     = 3272 // the size up to which the space for new objects grows
	runtimeNurserySizeOffset      = 5612
	runtimeCollectionReasonOffset = 3660 // why a collection has been requested
	runtimeZonesOffset            = 976  // the address of an array of zones
	runtimeZoneCountOffset        = 980
	zoneRuntimeOffset             = 0
	zoneCellsOffset               = 20 // the counter of objects and strings
	zoneCellLimitOffset           = 36
	zoneBuffersOffset             = 48 // the counter of the memory that they own
	zoneBufferLimitOffset         = 60

	blobClassAddress  = 2164568
	fileClassAddress  = 2165600
	classFlagsOffset  = 4
	classHooksOffset  = 8
	classHasFinalizer = 1 << 23
	blobClassFlags    = 4<<8 | classHasFinalizer // with the number of slots
	fileClassFlags    = 6 << 8

	maxZones = 8 // A program needs fewer.

	noReason           = 99
	reasonBuffers      = 5
	interruptToCollect = 2
)

const (
	// roomPerAllowance lets each of the two counters take a third of the free memory. The rest is for the allocation that
	// crosses the threshold, and for memory that the engine does not count.
	roomPerAllowance = 3
	// minAllowance keeps a program whose live data nearly fills its memory from collecting without a pause.
	minAllowance = 512 << 10
	// residentAllowance bounds the garbage of a resident instance with little live data, because the node holds that memory
	// for as long as the instance lasts.
	residentAllowance = 16 << 20

	// Objects and arrays live in aligned blocks, each of which leaves a gap of nearly its own size that only small buffers can use.
	blockBytes = 1 << 20

	// The engine counts new objects only when they leave the nursery. Until then, they may own eight times its size, in blocks.
	roomPerNursery  = 48
	minNurseryBytes = 256 << 10 // the engine's defaults
	maxNurseryBytes = 64 << 20

	// The low bits of a threshold show whether the host has seen it, because the engine's own are multiples of 2,048.
	thresholdMark     = 0x2a5
	thresholdMarkMask = 0x3ff
)

// runsJavaScript reports whether the revision is a program for the JavaScript engine.
func runsJavaScript(spec Spec, rec compileRecord) bool {
	return spec.Program != nil && slices.Contains(rec.Report.Imports, wasihttp.HostCallImport)
}

// paceCollections is called when the guest reads the monotonic clock, as the engine does at the end of each collection.
func (q *invocation) paceCollections() {
	heap := guestHeap(q.memory())
	collected := false
	heap.eachZone(func(zone int64) {
		collected = collected || heap.word(zone+zoneCellLimitOffset)&thresholdMarkMask != thresholdMark
	})
	if !collected {
		return
	}

	room := q.instance.MemoryRoom()
	for _, free := range heap.findFreeChunks(q.rev.linkedEngine) {
		if size := int64(len(free)); size > blockBytes {
			room += size
		} else {
			room += size / 4 // Many allocations do not fit into it.
		}
	}
	heap.limitNursery(maxNurseryBytes, room)
	heap.lowerThresholds(room, q.resident != nil)
}

// paceAfterGrowth implements sandbox.Options.OnGrowth. The allocator has found no gap, so only room is left.
func paceAfterGrowth(memory []byte, room int64) {
	heap := guestHeap(memory)
	runtime := heap.engineRuntime()
	if runtime == 0 {
		return
	}
	heap.limitNursery(heap.word(runtime+runtimeNurseryLimitOffset), room)
	heap.lowerThresholds(room, false)

	// Only a successful allocation checks the thresholds, so after a failure, every large one would fail too. The nursery
	// shrinks only in a collection.
	if room == 0 || heap.word(runtime+runtimeNurserySizeOffset) > heap.word(runtime+runtimeNurseryLimitOffset) {
		heap.requestCollection()
	}
}

// collectIfDue is called after the guest has created Blobs, whose contents the engine does not count.
func (q *invocation) collectIfDue() bool {
	isDue := q.isCollectionDue()
	if isDue {
		guestHeap(q.memory()).requestCollection()
	}
	return isDue
}

// requestCollection makes the engine collect at its next check for interrupts.
func (h guestHeap) requestCollection() {
	runtime := h.engineRuntime()
	if runtime == 0 || h.word(runtime+runtimeCollectionReasonOffset) != noReason {
		return
	}

	interrupts := h.word(engineContextAddress) + contextInterruptsOffset
	h.setWord(runtime+runtimeCollectionReasonOffset, reasonBuffers)
	h.setWord(interrupts, h.word(interrupts)|interruptToCollect)
}

// addFileFinalizer gives the engine's class File the finalizer of Blob, whose layout it extends. Without one, the contents of
// a File are never freed. It must precede the first File.
func (h guestHeap) addFileFinalizer() {
	if h.word(blobClassAddress+classFlagsOffset) != blobClassFlags || h.word(fileClassAddress+classFlagsOffset) != fileClassFlags {
		return
	}
	h.setWord(fileClassAddress+classFlagsOffset, fileClassFlags|classHasFinalizer)
	h.setWord(fileClassAddress+classHooksOffset, h.word(blobClassAddress+classHooksOffset))
}

// limitNursery sets the size up to which the nursery grows to a share of room, but to no more than limit.
func (h guestHeap) limitNursery(limit, room int64) {
	size, step := room/roomPerNursery, int64(minNurseryBytes)
	if size > blockBytes {
		step = blockBytes
	}
	h.setWord(h.engineRuntime()+runtimeNurseryLimitOffset, min(limit, max(step, size/step*step)))
}

// lowerThresholds makes the next collection due before room is used up.
func (h guestHeap) lowerThresholds(room int64, isResident bool) {
	lower := func(counter, threshold, room int64) {
		used := h.word(counter)
		allowance := max(room/roomPerAllowance, minAllowance)
		if isResident {
			allowance = min(allowance, max(residentAllowance, 2*used))
		}

		h.setWord(threshold, min(h.word(threshold), used+allowance)&^thresholdMarkMask|thresholdMark)
	}
	h.eachZone(func(zone int64) {
		lower(zone+zoneCellsOffset, zone+zoneCellLimitOffset, room/2) // see blockBytes
		lower(zone+zoneBuffersOffset, zone+zoneBufferLimitOffset, room)
	})
}

// engineRuntime returns the address of the engine's state, or 0 if it has not started or has another layout.
func (h guestHeap) engineRuntime() int64 {
	context := h.word(engineContextAddress)
	runtime := h.word(context + contextRuntimeOffset)
	firstZone := h.word(h.word(runtime + runtimeZonesOffset))
	if context <= 0 || runtime <= 0 || h.word(firstZone+zoneRuntimeOffset) != runtime {
		return 0
	}
	return runtime
}

// eachZone calls f with the address of each part of the engine's heap.
func (h guestHeap) eachZone(f func(zone int64)) {
	runtime := h.engineRuntime()
	if runtime == 0 {
		return
	}

	zones := h.word(runtime + runtimeZonesOffset)
	for i := range min(h.word(runtime+runtimeZoneCountOffset), maxZones) {
		f(h.word(zones + 4*i))
	}
}

// setWord changes the value at an address within the memory. Writing an equal one would copy a page of the image.
func (h guestHeap) setWord(at, value int64) {
	if old := h.word(at); old >= 0 && old != value {
		littleEndian.PutUint32(h[at:], uint32(value))
	}
}
