package sandbox

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// imageStorage stores an image in a sparse memfd, which instances map copy-on-write.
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
	if img.mappedBytes == 0 {
		return nil
	}
	if img.view, err = unix.Mmap(img.fd, 0, int(img.mappedBytes), unix.PROT_READ, unix.MAP_SHARED); err != nil {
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

// load maps an image at the start of a newly reserved address range. The holes of its file are covered with the base
// image or anonymous memory, because the kernel would allocate each page of a hole that an instance touches.
func (s *addressSpace) load(img *memoryImage) error {
	if img.mappedBytes > 0 {
		if err := s.mapRun(img, blockRun{ownBlock, 0, img.mappedBytes}); err != nil {
			return err
		}
	}
	for _, run := range img.unstoredRuns {
		if err := s.mapRun(img, run); err != nil {
			return err
		}
	}
	s.size = img.mappedBytes
	err := unix.Madvise(s.mapping, unix.MADV_NOHUGEPAGE) // avoids dirtying 2 MiB per write
	s.smallPages = err == nil || err == unix.EINVAL      // EINVAL means that the kernel has no huge pages
	return nil
}

// mapRun maps a range of an image copy-on-write.
func (s *addressSpace) mapRun(img *memoryImage, run blockRun) error {
	fd, offset, flags := img.fd, run.start, unix.MAP_PRIVATE|unix.MAP_FIXED|unix.MAP_NORESERVE
	switch run.kind {
	case baseBlock:
		fd = img.base.fd
	case zeroBlock:
		fd, offset, flags = -1, 0, flags|unix.MAP_ANON
	}
	b := s.mapping[run.start:run.end]
	if _, err := unix.MmapPtr(fd, offset, unsafe.Pointer(unsafe.SliceData(b)), uintptr(len(b)), unix.PROT_READ|unix.PROT_WRITE, flags); err != nil {
		return fmt.Errorf("map memory image: %w", err)
	}
	return nil
}

// maxImageMappings returns how many mappings all instances may use for images. The remainder is for their address
// spaces, which take three each, and for the rest of the process.
func maxImageMappings() int64 {
	const linuxDefault = 65530
	text, _ := os.ReadFile("/proc/sys/vm/max_map_count")
	limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		limit = linuxDefault
	}
	return limit * 3 / 5
}
