package nats

import (
	"errors"
	"os"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/group"
)

// ErrLocked is returned if another process is using the directory.
var ErrLocked = group.ErrLocked

// lockFile takes an exclusive lock on a file. Two servers that share a directory would lose writes.
func lockFile(path string) (*os.File, error) {
	f, err := osfile.OpenLocked(path)
	if errors.Is(err, osfile.ErrLocked) {
		return nil, ErrLocked
	}
	return f, err
}
