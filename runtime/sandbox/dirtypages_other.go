//go:build !linux

package sandbox

import "errors"

// dirtyPageTracker is a stub. Without dirty page tracking, instances cannot be reset.
type dirtyPageTracker struct{}

func openDirtyPageTracker() (*dirtyPageTracker, error) {
	return nil, errors.New("dirty page tracking is not supported on this system")
}

func (*dirtyPageTracker) close() {}

func (*dirtyPageTracker) restore([]byte, *memoryImage) (int64, error) { return 0, nil }

func (*dirtyPageTracker) privateBytes([]byte) (int64, error) { return 0, nil }

func (*dirtyPageTracker) release([]byte) error { return nil }
