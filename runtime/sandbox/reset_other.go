//go:build !linux

package sandbox

import "errors"

// tracker is a stub. Without dirty page tracking, instances cannot be reset.
type tracker struct{}

func openTracker() (*tracker, error) {
	return nil, errors.New("dirty page tracking is not supported on this system")
}

func (*tracker) close() {}

func (*tracker) restore([]byte, *image) error { return nil }
