package sandbox

import (
	"testing"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// Systems have pages of 4, 16 or 64 KiB, and cannot map a partial page.
func TestMemorySnapshotsArePaddedToWhole64KiBPages(t *testing.T) {
	memory := make([]byte, 3*pageBytes)
	memory[pageBytes+5] = 1
	ready, err := newImage(memory, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer ready.close()
	raw, err := imageFromDataSegments(&wasmbin.Rewritten{
		Module: &wasmbin.Module{Memory: &wasmbin.Limits{Min: 3}},
		Image:  []wasmbin.MemoryChunk{{Offset: pageBytes + 5, Bytes: []byte{1}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer raw.close()
	for name, img := range map[string]*memoryImage{"ready": ready, "raw": raw} {
		if img.mappedBytes != 2*pageBytes {
			t.Errorf("the %s image has %d bytes, want two pages of 64 KiB", name, img.mappedBytes)
		}
	}
}
