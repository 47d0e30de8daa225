//go:build !linux

package sandbox

// content is an image that instances copy.
type content struct{ view []byte }

func (c *content) open(size int64) error {
	c.view = make([]byte, size)
	return nil
}

func (c *content) write(at int64, b []byte) error {
	copy(c.view[at:], b)
	return nil
}

func (img *image) seal() error { return nil }

func (c *content) close() {}

// load copies an image to the start of a newly reserved address range.
func (s *space) load(img *image) error {
	b, err := s.grow(img.resident)
	copy(b, img.view)
	return err
}
