//go:build unix

package usage

import (
	"fmt"
	"os"
	"syscall"
)

// mappedFile is a shared memory mapping of a file.
type mappedFile struct {
	file  *os.File
	bytes []byte
}

func openMapping(path string, size int) (tableStorage, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	b, err := syscall.Mmap(int(f.Fd()), 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("map %s: %w", path, err)
	}
	return &mappedFile{f, b}, nil
}

func (m *mappedFile) data() []byte { return m.bytes }

// sync flushes dirty pages. fsync suffices, because the file and the mapping share the page cache.
func (m *mappedFile) sync() error { return m.file.Sync() }

func (m *mappedFile) close() error {
	err := syscall.Munmap(m.bytes)
	m.bytes = nil
	if e := m.file.Close(); err == nil {
		err = e
	}
	return err
}
