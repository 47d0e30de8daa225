package sandbox

import (
	"encoding/binary"

	"github.com/perigee-edge/perigee/internal/wasm/wasmbin"
)

// zeroCheckBlockBytes is the granularity at which zeroed memory is detected. OS pages may be larger.
const zeroCheckBlockBytes = 4 << 10

// pageBytes is the WebAssembly page size. It is also used for mappings, since no supported OS has larger pages.
const pageBytes = 64 << 10

// memoryImage is an immutable snapshot of an instance's memory and globals. Instances share its pages copy-on-write.
type memoryImage struct {
	size          int64  // size of the linear memory in bytes, a multiple of the page size
	residentBytes int64  // bytes held in imageStorage, up to the end of the last nonzero page
	isZeroBlock   []bool // whether each stored block of zeroCheckBlockBytes is all zeros
	imageStorage
	takenAfterInit bool     // the image was taken after initialization
	globals        []uint64 // ordered like Module.mutableGlobalNames; nil means the module's initial values
}

// imageFromDataSegments builds an image from a module's data segments.
func imageFromDataSegments(m *wasmbin.Rewritten) (*memoryImage, error) {
	img := &memoryImage{globals: m.Initial}
	if m.Memory != nil {
		img.size = int64(m.Memory.Min) * pageBytes
	}
	for _, c := range m.Image {
		img.residentBytes = max(img.residentBytes, roundUpToPage(int64(c.Offset)+int64(len(c.Bytes))))
	}
	img.isZeroBlock = make([]bool, img.residentBytes/zeroCheckBlockBytes)
	for i := range img.isZeroBlock {
		img.isZeroBlock[i] = true
	}
	if err := img.open(img.residentBytes); err != nil {
		return nil, err
	}
	for _, c := range m.Image {
		if err := img.write(int64(c.Offset), c.Bytes); err != nil {
			img.close()
			return nil, err
		}
		for at := int64(c.Offset) / zeroCheckBlockBytes; at*zeroCheckBlockBytes < int64(c.Offset)+int64(len(c.Bytes)); at++ {
			img.isZeroBlock[at] = false
		}
	}
	return img, img.seal()
}

// imageFromMemory builds an image from an initialized guest's memory.
func imageFromMemory(memory []byte) (*memoryImage, error) {
	img := &memoryImage{size: int64(len(memory)), takenAfterInit: true}
	for at := img.size; at > 0 && img.residentBytes == 0; at -= pageBytes {
		if !allZero(memory[at-pageBytes : at]) {
			img.residentBytes = at
		}
	}
	img.isZeroBlock = make([]bool, img.residentBytes/zeroCheckBlockBytes)
	if err := img.open(img.residentBytes); err != nil {
		return nil, err
	}
	for i := range img.isZeroBlock {
		b := memory[i*zeroCheckBlockBytes : (i+1)*zeroCheckBlockBytes]
		if img.isZeroBlock[i] = allZero(b); img.isZeroBlock[i] {
			continue
		}
		if err := img.write(int64(i)*zeroCheckBlockBytes, b); err != nil {
			img.close()
			return nil, err
		}
	}
	return img, img.seal()
}

func roundUpToPage(n int64) int64 { return (n + pageBytes - 1) / pageBytes * pageBytes }

// restore resets b to the image's content at offset at. Memory beyond the end of the image is zeroed.
func (img *memoryImage) restore(b []byte, at int64) {
	for n := int64(0); n < int64(len(b)); n += zeroCheckBlockBytes {
		if f := b[n : n+zeroCheckBlockBytes]; at+n >= img.residentBytes || img.isZeroBlock[(at+n)/zeroCheckBlockBytes] {
			if !allZero(f) { // writing to the kernel's shared zero page would allocate a copy
				clear(f)
			}
		} else {
			copy(f, img.view[at+n:])
		}
	}
}

func allZero(b []byte) bool {
	for len(b) >= 8 {
		if binary.NativeEndian.Uint64(b) != 0 {
			return false
		}
		b = b[8:]
	}
	return len(b) == 0 || b[0] == 0 && allZero(b[1:])
}
