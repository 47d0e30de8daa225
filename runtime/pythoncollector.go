package runtime

import "math/bits"

// Python looks for reference cycles after a number of new objects, however large they are. A resident instance therefore asks
// between its events whether it should do so now (_perigee/resident.py). JavaScript uses the same measure for its Blobs.

// Offsets in the state of dlmalloc, and in a chunk of its trees. See freeheap.go for the chunks.
const (
	allocatorTreeMapOffset    = 4
	allocatorVictimSizeOffset = 8
	allocatorTopSizeOffset    = 12
	allocatorTopOffset        = 24
	allocatorTreesOffset      = 304

	chunkSizeOffset     = 4
	chunkNextOffset     = 8 // the ring of free chunks of equal size
	chunkChildrenOffset = 16

	firstLargeTree = 8 // its chunks have at least 4 KiB
	// maxVisitedChunks bounds the time of a count, also in a heap that the guest has damaged.
	maxVisitedChunks = 4096
)

// cycleWatch tells when half of the memory that was free after the last collection has been used. The zero value is ready to use.
type cycleWatch struct {
	mostFree  int64
	allocator int64 // the address of the allocator's state; 0 until it is needed, and -1 if there is none
}

// isCollectionDue implements wasihttp.Config.IsCollectionDue.
func (q *invocation) isCollectionDue() bool {
	w, heap, free := &q.cycleWatch, guestHeap(q.memory()), q.instance.MemoryRoom()
	if w.allocator == 0 && free < w.mostFree/2 {
		w.allocator = heap.findAllocator()
	}
	if w.allocator > 0 {
		free += heap.largeFreeBytes(w.allocator)
	}

	if free < w.mostFree/2 {
		w.mostFree = 0
		return true
	}
	w.mostFree = max(w.mostFree, free)
	return false
}

// findAllocator returns the address of the state that describes the last chunk of the memory, or -1.
func (h guestHeap) findAllocator() int64 {
	for at := int64(4); at < int64(len(h)); at += 4 {
		top, size := h.word(at+allocatorTopOffset), h.word(at+allocatorTopSizeOffset)
		if top+size+heapTrailerBytes == int64(len(h)) && top > at && h.word(top+chunkSizeOffset) == size|chunkPreviousInUse {
			return at
		}
	}
	return -1
}

// largeFreeBytes returns the size of the allocator's free chunks, except for the small ones.
func (h guestHeap) largeFreeBytes(allocator int64) int64 {
	free := h.word(allocator+allocatorTopSizeOffset) + h.word(allocator+allocatorVictimSizeOffset)
	var pending []int64 // the trees with the largest chunks are taken first
	for trees := uint32(h.word(allocator+allocatorTreeMapOffset)) >> firstLargeTree; trees != 0; trees &= trees - 1 {
		pending = append(pending, h.word(allocator+allocatorTreesOffset+4*int64(firstLargeTree+bits.TrailingZeros32(trees))))
	}

	for visited := 0; len(pending) > 0 && visited < maxVisitedChunks; {
		node := pending[len(pending)-1]
		pending = pending[:len(pending)-1]
		for chunk := node; chunk > 0 && visited < maxVisitedChunks; visited++ {
			free += h.word(chunk+chunkSizeOffset) &^ chunkPreviousInUse
			chunk = h.word(chunk + chunkNextOffset)
			if chunk == node {
				chunk = 0
				pending = append(pending, h.word(node+chunkChildrenOffset), h.word(node+chunkChildrenOffset+4))
			}
		}
	}
	return free
}
