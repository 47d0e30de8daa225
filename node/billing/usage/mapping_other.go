//go:build !unix

package usage

import (
	"os"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// bufferedFile is the fallback for systems without mmap. It keeps the file's content in memory and writes it back on
// sync.
type bufferedFile struct {
	heapStorage
	file *os.File
}

func openMapping(path string, size int) (tableStorage, error) {
	f, err := osfile.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	m := bufferedFile{newHeapStorage(size), f}
	if _, err := f.ReadAt(m.data(), 0); err != nil {
		f.Close()
		return nil, err
	}
	return m, nil
}

func (m bufferedFile) sync() error {
	if _, err := m.file.WriteAt(m.data(), 0); err != nil {
		return err
	}
	return m.file.Sync()
}

func (m bufferedFile) close() error { return m.file.Close() }
