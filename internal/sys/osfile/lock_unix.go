//go:build unix

package osfile

import (
	"os"
	"syscall"
)

// ErrLocked means that another open file holds the lock. A file system without locks causes a different error.
var ErrLocked error = syscall.EWOULDBLOCK

// OpenDirLock opens the file whose lock stands for a directory.
func OpenDirLock(dir string) (*os.File, error) { return os.Open(dir) }

// TryLock takes an exclusive lock, or returns ErrLocked without waiting.
func TryLock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }

// Lock waits for an exclusive lock.
func Lock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX) }

// LockShared waits for a shared lock. It downgrades an exclusive lock that f holds.
func LockShared(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_SH) }

// Unlock releases the lock even if another process has a copy of the descriptor.
func Unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
