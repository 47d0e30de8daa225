package usage

import "unsafe"

// tableStorage is the backing storage of a table.
type tableStorage interface {
	data() []byte
	sync() error // flushes the data to disk
	close() error
}

// heapStorage is in-process storage for a table whose file could not be created yet.
type heapStorage struct {
	words []uint64 // uint64 guarantees the 8-byte alignment that slots need
}

func newHeapStorage(size int) heapStorage { return heapStorage{make([]uint64, size/8)} }

func (m heapStorage) data() []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(m.words))), len(m.words)*8)
}

func (heapStorage) sync() error  { return nil }
func (heapStorage) close() error { return nil }
