package osfile

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
)

// ErrLocked means that another open file holds the lock. A file system without locks causes a different error.
var ErrLocked error = windows.ERROR_LOCK_VIOLATION

// OpenDirLock opens the file whose lock stands for a directory. Windows cannot lock the directory itself, so it is an empty
// file in the user's cache.
func OpenDirLock(dir string) (*os.File, error) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir) // this also corrects the letter case
	}
	if err != nil {
		return nil, err
	}

	cache, err := os.UserCacheDir()
	if err != nil {
		return nil, err
	}
	locks := filepath.Join(cache, "perigee", "directory-locks")
	if err := os.MkdirAll(locks, 0o700); err != nil {
		return nil, err
	}

	sum := sha256.Sum256([]byte(dir))
	return os.OpenFile(filepath.Join(locks, fmt.Sprintf("%x", sum[:16])), os.O_CREATE|os.O_RDWR, 0o600)
}

// TryLock takes an exclusive lock, or returns ErrLocked without waiting.
func TryLock(f *os.File) error {
	return lock(f, windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY)
}

// Lock waits for an exclusive lock.
func Lock(f *os.File) error { return lock(f, windows.LOCKFILE_EXCLUSIVE_LOCK) }

// LockShared waits for a shared lock. It first gives up an exclusive lock that f holds.
func LockShared(f *os.File) error {
	_ = Unlock(f) // fails if f holds none
	return lock(f, 0)
}

// Unlock releases the lock.
func Unlock(f *os.File) error {
	return windows.UnlockFileEx(windows.Handle(f.Fd()), 0, 1, 0, lockedByte())
}

func lock(f *os.File, flags uint32) error {
	return windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, lockedByte())
}

// lockedByte is far beyond the end of any file, because a lock on Windows also keeps others from reading.
func lockedByte() *windows.Overlapped { return &windows.Overlapped{OffsetHigh: 1 << 30} }
