//go:build !linux

package sandbox

// imageStorage holds an image on the Go heap. Each instance copies it.
type imageStorage struct{ view []byte }

func (c *imageStorage) open(size int64) error {
	c.view = make([]byte, size)
	return nil
}

func (c *imageStorage) write(at int64, b []byte) error {
	copy(c.view[at:], b)
	return nil
}

func (img *memoryImage) seal() error { return nil }

func (c *imageStorage) close() {}

// load copies an image to the start of a newly reserved address range.
func (s *addressSpace) load(img *memoryImage) error { return s.copyImage(img) }

// maxImageMappings returns no real limit, because images are copied.
func maxImageMappings() int64 { return 1 << 40 }
