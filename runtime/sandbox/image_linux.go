package sandbox

import (
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// imageStorage stores an image in a memfd, which instances map copy-on-write.
type imageStorage struct {
	fd   int
	view []byte // read-only mapping of the file
}

func (c *imageStorage) open(size int64) error {
	fd, err := unix.MemfdCreate("perigee-image", unix.MFD_CLOEXEC)
	if err != nil {
		return fmt.Errorf("create memory image: %w", err)
	}
	c.fd = fd
	if err := unix.Ftruncate(fd, size); err != nil {
		c.close()
		return fmt.Errorf("create memory image of %d bytes: %w", size, err)
	}
	return nil
}

func (c *imageStorage) write(at int64, b []byte) error {
	for len(b) > 0 {
		n, err := unix.Pwrite(c.fd, b, at)
		if err != nil {
			return fmt.Errorf("write memory image: %w", err)
		}
		b, at = b[n:], at+int64(n)
	}
	return nil
}

// seal maps the finished image read-only.
func (img *memoryImage) seal() (err error) {
	if img.residentBytes == 0 {
		return nil
	}
	if img.view, err = unix.Mmap(img.fd, 0, int(img.residentBytes), unix.PROT_READ, unix.MAP_SHARED); err != nil {
		img.close()
		return fmt.Errorf("map memory image: %w", err)
	}
	return nil
}

func (c *imageStorage) close() {
	if c.view != nil {
		_ = unix.Munmap(c.view)
		c.view = nil
	}
	_ = unix.Close(c.fd)
}

// load maps an image at the start of a newly reserved address range.
func (s *addressSpace) load(img *memoryImage) error {
	_ = unix.Madvise(s.mapping, unix.MADV_NOHUGEPAGE) // avoids dirtying 2 MiB per write; fails harmlessly without huge pages
	if img.residentBytes == 0 {
		return nil
	}
	at := unsafe.Pointer(unsafe.SliceData(s.mapping))
	if _, err := unix.MmapPtr(img.fd, 0, at, uintptr(img.residentBytes), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_FIXED|unix.MAP_NORESERVE); err != nil {
		return fmt.Errorf("map memory image: %w", err)
	}
	_ = unix.Madvise(s.mapping[:img.residentBytes], unix.MADV_NOHUGEPAGE)
	s.size = img.residentBytes
	return nil
}
