package engine

import (
	"errors"
	"os"
	"syscall"

	"github.com/perigee-edge/perigee/internal/storage/group"
)

// ErrLocked is returned if another process is using the directory.
var ErrLocked = group.ErrLocked

// lockFile takes an exclusive lock on a file. Two servers that share a directory would lose writes.
func lockFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = ErrLocked
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
