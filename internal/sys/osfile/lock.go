package osfile

import (
	"errors"
	"os"
)

// The functions in lock*.go take advisory locks on files and directories. Closing the file releases its lock, and so does the end
// of the process.

// OpenLocked creates a file if necessary, and locks it as TryLock does.
func OpenLocked(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := TryLock(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
