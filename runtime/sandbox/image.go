package sandbox

import (
	"encoding/binary"

	"github.com/perigee-edge/perigee/internal/wasmbin"
)

// frame is the granularity at which zeroed memory is detected. OS pages may be larger.
const frame = 4 << 10

// pageBytes is the WebAssembly page size. It is also used for mappings, since no supported OS has larger pages.
const pageBytes = 64 << 10

// image is an immutable snapshot of an instance's memory and globals. Instances share its pages copy-on-write.
type image struct {
	size     int64  // bytes of the memory, a multiple of a page
	resident int64  // bytes stored in content, up to the end of the last nonzero page
	zero     []bool // whether each frame of content is all zeros
	content
	ready   bool     // the image was taken after initialization
	globals []uint64 // ordered like Module.state; nil means the module's initial values
}

// rawImage builds an image from a module's data segments.
func rawImage(m *wasmbin.Rewritten) (*image, error) {
	img := &image{globals: m.Initial}
	if m.Memory != nil {
		img.size = int64(m.Memory.Min) * pageBytes
	}
	for _, c := range m.Image {
		img.resident = max(img.resident, pageUp(int64(c.Offset)+int64(len(c.Bytes))))
	}
	img.zero = make([]bool, img.resident/frame)
	for i := range img.zero {
		img.zero[i] = true
	}
	if err := img.open(img.resident); err != nil {
		return nil, err
	}
	for _, c := range m.Image {
		if err := img.write(int64(c.Offset), c.Bytes); err != nil {
			img.close()
			return nil, err
		}
		for at := int64(c.Offset) / frame; at*frame < int64(c.Offset)+int64(len(c.Bytes)); at++ {
			img.zero[at] = false
		}
	}
	return img, img.seal()
}

// readyImage builds an image from an initialized guest's memory.
func readyImage(memory []byte) (*image, error) {
	img := &image{size: int64(len(memory)), ready: true}
	for at := img.size; at > 0 && img.resident == 0; at -= pageBytes {
		if !allZero(memory[at-pageBytes : at]) {
			img.resident = at
		}
	}
	img.zero = make([]bool, img.resident/frame)
	if err := img.open(img.resident); err != nil {
		return nil, err
	}
	for i := range img.zero {
		b := memory[i*frame : (i+1)*frame]
		if img.zero[i] = allZero(b); img.zero[i] {
			continue
		}
		if err := img.write(int64(i)*frame, b); err != nil {
			img.close()
			return nil, err
		}
	}
	return img, img.seal()
}

func pageUp(n int64) int64 { return (n + pageBytes - 1) / pageBytes * pageBytes }

// restore resets b to the image's content at offset at. Memory beyond the end of the image is zeroed.
func (img *image) restore(b []byte, at int64) {
	for n := int64(0); n < int64(len(b)); n += frame {
		if f := b[n : n+frame]; at+n >= img.resident || img.zero[(at+n)/frame] {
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
