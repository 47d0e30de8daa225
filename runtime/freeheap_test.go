package runtime

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

const testChunkBytes = 256

// testHeap returns a page with a heap at 1032 in which every tenth chunk is free, and the addresses of those chunks.
func testHeap() (memory []byte, free []int) {
	memory = bytes.Repeat([]byte{0xee}, pageBytes)
	put := func(at, v int) { binary.LittleEndian.PutUint32(memory[at:], uint32(v)) }
	for i := range 200 {
		switch at := 1032 + i*testChunkBytes; i % 10 {
		case 5:
			put(at+4, testChunkBytes|chunkPreviousInUse)
			put(at+8, at)
			put(at+12, at)
			put(at+testChunkBytes, testChunkBytes)
			free = append(free, at)
		case 6:
			put(at+4, testChunkBytes|chunkInUse)
		default:
			put(at+4, testChunkBytes|chunkInUse|chunkPreviousInUse)
		}
	}
	return memory, free
}

var testHeapEngine = &wasmbin.Rewritten{
	Module: &wasmbin.Module{Memory: &wasmbin.Limits{Min: 1}},
	Image:  []wasmbin.MemoryChunk{{Offset: 100, Bytes: make([]byte, 100)}},
}

func TestOnlyConsistentFreeChunksAreCleared(t *testing.T) {
	for name, damaged := range map[string]int{"trailing size": testChunkBytes, "next link": 8, "previous link": 12} {
		memory, free := testHeap()
		memory[free[3]+8] ^= 0x10 // the designated victim
		memory[free[15]+damaged] ^= 0x10
		want := bytes.Clone(memory)
		for _, at := range free[:15] {
			clear(want[at+freeChunkHeaderBytes : at+testChunkBytes])
		}
		if clearFreeHeap(memory, testHeapEngine); !bytes.Equal(memory, want) {
			t.Errorf("a chunk has a wrong %s: want exactly the free chunks before it to be cleared", name)
		}
	}
}

func FuzzClearFreeHeap(f *testing.F) {
	f.Add(uint16(1036), uint32(0xfffffff3))
	f.Add(uint16(2320), uint32(0xffffffff))
	f.Fuzz(func(t *testing.T, at uint16, word uint32) {
		memory, _ := testHeap()
		binary.LittleEndian.PutUint32(memory[at&^3:], word)
		clearFreeHeap(memory, testHeapEngine)
	})
}
