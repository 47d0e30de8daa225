//go:build unix

package sandbox

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// addressSpace is a reserved address range whose pages become accessible as it grows.
type addressSpace struct {
	mapping    []byte
	size       int64
	smallPages bool // the kernel never uses huge pages for it
}

func reserveAddressSpace(limit int64) (addressSpace, error) {
	b, err := unix.Mmap(-1, 0, int(limit), unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_NORESERVE)
	if err != nil {
		return addressSpace{}, fmt.Errorf("reserve %d bytes of address space: %w", limit, err)
	}
	return addressSpace{mapping: b}, nil
}

func (s *addressSpace) grow(size int64) ([]byte, error) {
	if size > s.size {
		if err := unix.Mprotect(s.mapping[s.size:size], unix.PROT_READ|unix.PROT_WRITE); err != nil {
			return nil, err
		}
		s.size = size
	}
	return s.mapping[:size:len(s.mapping)], nil
}

func (s *addressSpace) release() {
	if s.mapping != nil {
		_ = unix.Munmap(s.mapping)
		s.mapping = nil
	}
}
