package usage

import "unsafe"

// memory is the backing storage of a table.
type memory interface {
	data() []byte
	sync() error // flushes the data to disk
	close() error
}

// heap is in-process storage for a table whose file could not be created yet.
type heap struct {
	words []uint64 // uint64 guarantees the 8-byte alignment that slots need
}

func newHeap(size int) heap { return heap{make([]uint64, size/8)} }

func (m heap) data() []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(m.words))), len(m.words)*8)
}

func (heap) sync() error  { return nil }
func (heap) close() error { return nil }
