//go:build !unix

package sandbox

// addressSpace is memory that grows by copying, for systems that cannot reserve an address range.
type addressSpace struct {
	b          []byte
	smallPages bool // never set
}

func reserveAddressSpace(int64) (addressSpace, error) { return addressSpace{}, nil }

func (s *addressSpace) grow(size int64) ([]byte, error) {
	if size > int64(len(s.b)) {
		s.b = append(s.b, make([]byte, size-int64(len(s.b)))...)
	}
	return s.b[:size], nil
}

func (s *addressSpace) release() { s.b = nil }
