package runtime

import (
	"encoding/binary"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// The JavaScript engine's parser leaves megabytes of freed memory behind, which is half of a small function's memory
// image. Images do not store zeros, so the free chunks are cleared before the image is taken.
//
// The engine allocates with dlmalloc. Its heap is a sequence of chunks, each starting 8 bytes before a multiple of 16:
//
//	0  size of the previous chunk, if that is free
//	4  size of this chunk, plus the flags below
//	8  in a free chunk: the next and previous chunk of its bin, and then the fields of a tree node
const (
	chunkAlignment       = 16
	chunkPreviousInUse   = 1
	chunkInUse           = 2
	freeChunkHeaderBytes = 32
	heapTrailerBytes     = 56 // follows the last chunk, which is free and belongs to no bin

	// minHeapChunks is the length from which a sequence of consistent chunks is taken to be the heap.
	minHeapChunks = 64
)

// clearFreeHeap zeroes the free chunks of an engine's heap. It changes nothing in a memory that has no such heap.
func clearFreeHeap(memory []byte, engine *wasmbin.Rewritten) {
	for _, b := range guestHeap(memory).findFreeChunks(engine) {
		clear(b)
	}
}

// guestHeap is the memory of a guest that uses dlmalloc. Its content is untrusted.
type guestHeap []byte

// word returns the 32-bit value at an address, or -1 beyond the end of the memory.
func (h guestHeap) word(at int64) int64 {
	if at < 0 || at+4 > int64(len(h)) {
		return -1
	}
	return int64(binary.LittleEndian.Uint32(h[at:]))
}

// findFreeChunks returns the unused parts of the free chunks, or nil if the memory has no such heap.
func (h guestHeap) findFreeChunks(engine *wasmbin.Rewritten) [][]byte {
	dataEnd := int64(0)
	for _, c := range engine.Image {
		dataEnd = max(dataEnd, int64(c.Offset)+int64(len(c.Bytes)))
	}

	// The heap starts after the zero-initialized variables, whose size the module does not state.
	for at := dataEnd/chunkAlignment*chunkAlignment + 8; at < int64(engine.Memory.Min)*pageBytes; at += chunkAlignment {
		if free, chunks := h.freeChunks(at); chunks >= minHeapChunks {
			return free
		}
	}
	return nil
}

// freeChunks follows the chunks from an address for as long as they are consistent. It returns the unused parts of the
// free ones, and the number of all chunks.
func (h guestHeap) freeChunks(at int64) (free [][]byte, chunks int) {
	unlinked := 0 // One free chunk, the "designated victim", belongs to no bin either.
	for previous := int64(chunkPreviousInUse); ; chunks++ {
		head := h.word(at + 4)
		size := head &^ (chunkPreviousInUse | chunkInUse)
		end := at + size
		validSize := size > 0 && size%chunkAlignment == 0 && end <= int64(len(h))
		if !validSize || head&chunkPreviousInUse != previous {
			return free, chunks
		}

		previous = chunkPreviousInUse
		if head&chunkInUse == 0 {
			last := end+heapTrailerBytes == int64(len(h)) && h.word(end+4) == heapTrailerBytes
			nextInBin, previousInBin := h.word(at+8), h.word(at+12)
			linked := h.word(nextInBin+12) == at && h.word(previousInBin+8) == at
			if !linked {
				unlinked++
			}
			if !last && (h.word(end) != size || unlinked > 1) {
				return free, chunks
			}

			previous = 0
			if size > freeChunkHeaderBytes {
				free = append(free, h[at+freeChunkHeaderBytes:end])
			}
		}
		at = end
	}
}
