//go:build unix

// Package filelock takes advisory locks on files and directories. Closing the file releases its lock, and so does the end
// of the process.
package filelock

import (
	"errors"
	"os"
	"syscall"
)

// ErrHeld means that another open file holds the lock. A file system without locks causes a different error.
var ErrHeld error = syscall.EWOULDBLOCK

// Open creates a file if necessary, and locks it as TryLock does.
func Open(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := TryLock(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// TryLock takes an exclusive lock, or returns ErrHeld without waiting.
func TryLock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }

// Lock waits for an exclusive lock.
func Lock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX) }

// LockShared waits for a shared lock. It downgrades an exclusive lock that f holds.
func LockShared(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_SH) }

// Unlock releases the lock even if another process has a copy of the descriptor.
func Unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
