//go:build !linux

package sandbox

import "errors"

// dirtyPageTracker is a stub. Without dirty page tracking, instances cannot be reset.
type dirtyPageTracker struct{}

type knownPages struct{}

func (*knownPages) forget() {}

func openDirtyPageTracker() (*dirtyPageTracker, error) {
	return nil, errors.New("dirty page tracking is not supported on this system")
}

func (*dirtyPageTracker) close() {}

func (*dirtyPageTracker) restore([]byte, *memoryImage, *knownPages) (int64, error) { return 0, nil }

func (*dirtyPageTracker) privateBytes([]byte) (int64, error) { return 0, nil }

func (*dirtyPageTracker) release([]byte) error { return nil }
