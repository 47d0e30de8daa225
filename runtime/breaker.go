package runtime

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// ErrQuarantined means that this node crashed more than once while loading the module and will not load it for a while.
// The quarantine does not affect other nodes.
var ErrQuarantined = errors.New("module is quarantined on this node")

const (
	crashesBeforeQuarantine = 2                // crashes during loading that quarantine a module
	quarantineDuration      = 30 * time.Minute // delay before the next attempt
)

// crashLoopBreaker prevents crash loops by recording on disk which modules were being loaded when the process died. A
// module has a file only while it is being loaded or has recorded crashes.
//
// The guards for canaries (node/worker/canaries.go) and records (gossip/quarantine.go) are separate. This one is shared
// between processes, the second stores states and checksums, and the third must work on a simulated disk.
type crashLoopBreaker struct {
	dir string

	mu    sync.Mutex             // serializes writes to the files, and guards loads
	loads map[perigee.Digest]int // loads in progress; programs have their language engine as their module
}

// crashRecord counts how often the process crashed while loading a module. It is stored as JSON.
type crashRecord struct {
	Loading   bool      `json:"loading"`
	Crashes   int       `json:"deaths"`
	LastCrash time.Time `json:"last"` // time of the last crash
}

// recordInterruptedLoads records a crash for each load that a previous process left unfinished. No load may be in
// progress.
func (b *crashLoopBreaker) recordInterruptedLoads() error {
	files, err := os.ReadDir(b.dir)
	if err != nil {
		return fmt.Errorf("read module crash records: %w", err)
	}
	for _, f := range files {
		if strings.HasPrefix(f.Name(), osfile.TempPrefix) {
			_ = os.Remove(filepath.Join(b.dir, f.Name()))
			continue
		}
		s := b.readRecord(f.Name())
		if !s.Loading {
			continue
		}
		s.Loading, s.Crashes, s.LastCrash = false, s.Crashes+1, time.Now()
		if err := b.writeRecord(f.Name(), s); err != nil {
			return err
		}
	}
	return nil
}

// beginLoad notes that a module is about to be loaded, or returns ErrQuarantined.
func (b *crashLoopBreaker) beginLoad(module perigee.Digest) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	name := compileRecordFileName(module)
	s := b.readRecord(name)
	if wait := quarantineDuration - time.Since(s.LastCrash); s.Crashes >= crashesBeforeQuarantine && wait > 0 {
		return fmt.Errorf("%w: the node crashed %d times while loading the module; wait %v or remove %s to retry",
			ErrQuarantined, s.Crashes, wait.Round(time.Second), filepath.Join(b.dir, name))
	}
	s.Loading = true
	err := b.writeRecord(name, s)
	if full := errors.Is(err, syscall.ENOSPC) && s.Crashes == 0; err != nil && !full { // a full disk must not block a module that has never caused a crash
		return err
	}
	if b.loads == nil {
		b.loads = map[perigee.Digest]int{}
	}
	b.loads[module]++
	return nil
}

// hasCrashed reports whether the process crashed during the module's last load.
func (b *crashLoopBreaker) hasCrashed(module perigee.Digest) bool {
	return b.readRecord(compileRecordFileName(module)).Crashes > 0
}

// endLoad clears a module's crash record, because the process has survived all loads of it.
func (b *crashLoopBreaker) endLoad(module perigee.Digest) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.loads[module]--
	if b.loads[module] == 0 {
		delete(b.loads, module)
		_ = os.Remove(filepath.Join(b.dir, compileRecordFileName(module)))
	}
}

// readRecord returns a crash record, or the zero value if the file is unreadable.
func (b *crashLoopBreaker) readRecord(name string) (s crashRecord) {
	if content, err := os.ReadFile(filepath.Join(b.dir, name)); err == nil {
		_ = json.Unmarshal(content, &s)
	}
	return s
}

// writeRecord replaces a file atomically. It skips fsync, which would slow down every load, because the page cache
// survives a process crash.
func (b *crashLoopBreaker) writeRecord(name string, s crashRecord) error {
	content, err := json.Marshal(s)
	if err == nil {
		err = osfile.WriteAtomic(filepath.Join(b.dir, name), content)
	}
	if err != nil {
		return fmt.Errorf("write module crash record: %w", err)
	}
	return nil
}
