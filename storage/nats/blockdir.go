package nats

import (
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// blockDir is the directory of a bucket's block files. The server creates a new file every few megabytes and syncs the
// file but not the directory. Without a directory sync, a power failure could lose that file and the acknowledged
// writes in it.
type blockDir struct {
	path string

	mu            sync.Mutex // guards syncedModTime
	syncedModTime time.Time  // the directory's modification time at its last sync
}

// modTimeGranularity is an upper bound on the granularity of directory modification times.
const modTimeGranularity = 20 * time.Millisecond

// syncIfChanged syncs the directory if files were created or deleted since the last sync.
func (f *blockDir) syncIfChanged() error {
	info, err := os.Stat(f.path)
	if err != nil {
		return fmt.Errorf("sync the bucket directory: %w", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if info.ModTime().Equal(f.syncedModTime) {
		return nil
	}
	if err := syncDirs(f.path); err != nil {
		return err
	}
	if time.Since(info.ModTime()) > modTimeGranularity { // otherwise a later change could get the same modification time
		f.syncedModTime = info.ModTime()
	}
	return nil
}

func syncDirs(paths ...string) error {
	for _, path := range paths {
		if err := osfile.SyncDir(path); err != nil {
			return fmt.Errorf("sync the bucket directory: %w", err)
		}
	}
	return nil
}
