package sandbox

import (
	"bytes"
	"cmp"
	"os"
	"slices"

	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin"
)

// pageBytes is the WebAssembly page size. No supported OS has larger pages.
const pageBytes = 64 << 10

// blockBytes is the granularity at which an image is compared and mapped: the OS page size.
var blockBytes = int64(os.Getpagesize())

// blockKind says where the content of a block of an image comes from.
type blockKind uint8

const (
	ownBlock  blockKind = iota // the image's own storage
	zeroBlock                  // nowhere: the block is all zeros
	baseBlock                  // the same offset of the base image
)

// blockRun is a range of blocks of one kind, in bytes.
type blockRun struct {
	kind       blockKind
	start, end int64
}

// memoryImage is an immutable snapshot of an instance's memory and globals. Instances share its pages copy-on-write.
//
// An image does not store long runs of blocks that are zero or equal to those of its base, which is the initial memory of
// a language engine. Images are never compared with each other: a page shared between two functions would be faster to
// read after the other function had used it, so one could confirm guesses about the other's secrets. The base is public
// and fully resident, so timing reveals at most which of its pages are in use, as it does for the engine's machine code.
type memoryImage struct {
	size         int64        // size of the linear memory in bytes, a multiple of the page size
	mappedBytes  int64        // the end of the last nonzero page
	storedBytes  int64        // bytes held in imageStorage, rounded up to whole pages
	blocks       []blockKind  // the content of each block up to mappedBytes
	unstoredRuns []blockRun   // ranges that are missing from imageStorage
	base         *memoryImage // nil if no block comes from a base
	imageStorage
	takenAfterInit bool     // the image was taken after initialization
	globals        []uint64 // ordered like Module.mutableGlobalNames; nil means the module's initial values
}

// imageFromDataSegments builds an image from a module's data segments.
func imageFromDataSegments(m *wasmbin.Rewritten) (*memoryImage, error) {
	end := int64(pageBytes)
	for _, c := range m.Image {
		end = max(end, roundUpToPage(int64(c.Offset)+int64(len(c.Bytes))))
	}
	scratch, err := reserveAddressSpace(end)
	if err != nil {
		return nil, err
	}
	defer scratch.release()
	memory, err := scratch.grow(end)
	if err != nil {
		return nil, err
	}
	for _, c := range m.Image {
		copy(memory[c.Offset:], c.Bytes)
	}
	img, err := newImage(memory, nil)
	if err != nil {
		return nil, err
	}
	img.size, img.globals = 0, m.Initial
	if m.Memory != nil {
		img.size = int64(m.Memory.Min) * pageBytes
	}
	return img, nil
}

// newImage builds an image of a memory. base may be nil, and must otherwise outlive the image.
func newImage(memory []byte, base *memoryImage) (*memoryImage, error) {
	img := &memoryImage{size: int64(len(memory)), mappedBytes: int64(len(memory)), base: base}
	for img.mappedBytes > 0 && allZero(memory[img.mappedBytes-pageBytes:img.mappedBytes]) {
		img.mappedBytes -= pageBytes
	}
	for at := int64(0); at < img.mappedBytes; at += blockBytes {
		img.blocks = append(img.blocks, classifyBlock(memory[at:at+blockBytes], at, base))
	}
	img.unstoredRuns = longestSharedRuns(img.blocks)
	if err := img.open(img.mappedBytes); err != nil {
		return nil, err
	}
	at := int64(0)
	for _, gap := range append(slices.Clip(img.unstoredRuns), blockRun{start: img.mappedBytes}) {
		if err := img.write(at, memory[at:gap.start]); err != nil {
			img.close()
			return nil, err
		}
		img.storedBytes, at = img.storedBytes+gap.start-at, gap.end
	}
	img.storedBytes = roundUpToPage(img.storedBytes)
	return img, img.seal()
}

// classifyBlock returns the kind of the block b at offset at. It prefers the base's stored zeros to zeroBlock, because
// they make its runs longer.
func classifyBlock(b []byte, at int64, base *memoryImage) blockKind {
	switch {
	case base != nil && base.stores(at) && bytes.Equal(b, base.view[at:at+blockBytes]):
		return baseBlock
	case allZero(b):
		return zeroBlock
	}
	return ownBlock
}

// stores reports whether the block at an offset is in imageStorage. Reading any other block of view would allocate it.
func (img *memoryImage) stores(at int64) bool {
	return at < img.mappedBytes && !slices.ContainsFunc(img.unstoredRuns, func(r blockRun) bool { return r.start <= at && at < r.end })
}

// Each run that an image does not store costs every instance a system call and two of the process's limited number of
// mappings, so only the longest runs are left out.
const (
	minUnstoredRunBytes = 32 << 10
	imageBytesPerRun    = 640 << 10 // allows 17 runs for a small JavaScript function, and 48 for Python
	minUnstoredRuns     = 4
	maxUnstoredRuns     = 64
)

// longestSharedRuns returns the runs of zero or base blocks that are worth leaving out of an image, in order.
func longestSharedRuns(blocks []blockKind) (runs []blockRun) {
	for start, end := 0, 0; start < len(blocks); start = end {
		for end < len(blocks) && blocks[end] == blocks[start] {
			end++
		}
		if r := (blockRun{blocks[start], int64(start) * blockBytes, int64(end) * blockBytes}); r.kind != ownBlock && r.end-r.start >= minUnstoredRunBytes {
			runs = append(runs, r)
		}
	}
	slices.SortStableFunc(runs, func(a, b blockRun) int { return cmp.Compare(b.end-b.start, a.end-a.start) })
	allowed := int(min(max(minUnstoredRuns, int64(len(blocks))*blockBytes/imageBytesPerRun), maxUnstoredRuns))
	runs = slices.Clone(runs[:min(len(runs), allowed)])
	slices.SortFunc(runs, func(a, b blockRun) int { return cmp.Compare(a.start, b.start) })
	return runs
}

func roundUpToPage(n int64) int64 { return (n + pageBytes - 1) / pageBytes * pageBytes }

// restore resets b to the image's content at offset at. Memory beyond the end of the image is zeroed.
func (img *memoryImage) restore(b []byte, at int64) {
	for ; len(b) > 0; b, at = b[blockBytes:], at+blockBytes {
		kind, block := zeroBlock, b[:blockBytes]
		if at < img.mappedBytes {
			kind = img.blocks[at/blockBytes]
		}
		switch {
		case kind == ownBlock:
			copy(block, img.view[at:])
		case kind == baseBlock:
			copy(block, img.base.view[at:])
		case !allZero(block): // writing to the kernel's shared zero page would allocate a copy
			clear(block)
		}
	}
}

// copyImage copies an image to the start of a newly reserved address range.
func (s *addressSpace) copyImage(img *memoryImage) error {
	b, err := s.grow(img.mappedBytes)
	if err == nil {
		img.restore(b, 0)
	}
	return err
}

// zeroPage is only read.
var zeroPage [pageBytes]byte

// allZero reports whether b, which is at most a page long, contains only zeros.
func allZero(b []byte) bool { return bytes.Equal(b, zeroPage[:len(b)]) }
