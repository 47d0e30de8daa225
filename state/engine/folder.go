package engine

import (
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/atomicfile"
)

// folder is the directory of a bucket's files. The server syncs files, and not the directory in which it makes a new
// one every few megabytes: a loss of power would take that file away, with writes that were acknowledged.
type folder struct {
	path string

	mu      sync.Mutex // guards changed
	changed time.Time  // when the directory was last changed, as of its last sync
}

// tick is how coarse the times of directories are at most.
const tick = 20 * time.Millisecond

// synced syncs the directory if files came or went since it last did.
func (f *folder) synced() error {
	info, err := os.Stat(f.path)
	if err != nil {
		return fmt.Errorf("sync state: %w", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if info.ModTime().Equal(f.changed) {
		return nil
	}
	if err := syncDirs(f.path); err != nil {
		return err
	}
	if time.Since(info.ModTime()) > tick { // else another file may come with the same time
		f.changed = info.ModTime()
	}
	return nil
}

func syncDirs(paths ...string) error {
	for _, path := range paths {
		if err := atomicfile.SyncDir(path); err != nil {
			return fmt.Errorf("sync state: %w", err)
		}
	}
	return nil
}
