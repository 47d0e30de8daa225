//go:build !unix

package runtime

import "context"

// dirLock is a no-op on systems without flock, where Runtimes must not share a directory.
type dirLock struct{}

func lockDir(string) (dirLock, bool, error) { return dirLock{}, true, nil }

func (dirLock) lockShared() error { return nil }

func (dirLock) unlock() error { return nil }

func acquireCompilationLock(context.Context, string) (unlock func(), err error) {
	return func() {}, nil
}
