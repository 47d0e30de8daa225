package join

import (
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
)

// TestDirectoryCanBeRelockedWhileChildProcessesFork locks a directory again right after unlocking it. A child process
// holds a copy of the lock's file descriptor between fork and exec, so closing the file alone would not release the
// lock.
func TestDirectoryCanBeRelockedWhileChildProcessesFork(t *testing.T) {
	dir := Dir(t.TempDir())
	var done atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		defer done.Store(true)
		for range 50 {
			_ = (&exec.Cmd{Path: os.DevNull}).Run() // forks, and then fails to exec
		}
	})
	for !done.Load() {
		unlock, err := dir.Lock()
		if err != nil {
			t.Fatal(err)
		}
		unlock()
	}
}
