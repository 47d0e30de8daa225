package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// This file measures how long a disk takes to sync a small write. Every machine makes the same write, so the results
// are comparable whatever else they store, and an idle disk is seen to recover.
//
// Monitor.Run owns one goroutine for the write. If the disk hangs, that goroutine outlives Run.

const (
	probeInterval = 5 * time.Second
	probeBytes    = 4096
	recentProbes  = 6

	// slowSync is about ten times what a busy hard disk takes.
	slowSync = 250 * time.Millisecond
	hungSync = 10 * time.Second
	// slowMemory is how long a disk counts as unreliable after it was slow.
	slowMemory = 10 * time.Minute
	// clearRatio is how many times faster a disk must be to count as clearly faster.
	clearRatio = 4

	// waitStep is the unit of probe.waited.
	waitStep = 25 * time.Millisecond
)

// DiskSpeed describes the recent syncs of a disk. The zero value means that they are unknown.
type DiskSpeed struct {
	// All recent syncs but one took AtLeast, and all but one took AtMost. Comparing one disk's AtLeast with another's AtMost
	// keeps them equal while both slow down or recover.
	AtLeast, AtMost time.Duration
	// Unreliable is set if the disk is slow, or was a few minutes ago.
	Unreliable bool
}

// IsSlow reports whether the disk is slow or hangs.
func (s DiskSpeed) IsSlow() bool { return s.AtLeast >= slowSync }

// Outpaces reports whether another disk is slow, and this one is clearly faster.
func (s DiskSpeed) Outpaces(other DiskSpeed) bool {
	return other.IsSlow() && s.AtMost > 0 && s.AtMost <= other.AtLeast/clearRatio
}

// Trouble describes a slow disk for its operator, or returns "".
func (s DiskSpeed) Trouble() string {
	const advice = "check its health, its I/O limits and other programs that use it, for example with `iostat -x 5`"
	switch {
	case s.AtLeast >= hungSync:
		return fmt.Sprintf("hung: a small write has waited %v for its sync: %s", s.AtLeast.Round(time.Second), advice)
	case s.IsSlow():
		return fmt.Sprintf("slow: syncing a small write takes at least %v: %s", s.AtLeast, advice)
	}
	return ""
}

// DiskMonitor measures one disk. The zero value is ready to use, and its methods are safe for concurrent use.
type DiskMonitor struct {
	mu      sync.Mutex // guards the fields below
	recent  []probe
	running probe
	slowAt  time.Time
}

// probe is the duration of one sync.
type probe struct {
	elapsed time.Duration
	// waited omits the time in which the process was paused or waited for a CPU, which is not the fault of the disk.
	waited time.Duration
}

// Run measures the disk that holds a directory until ctx is canceled. It leaves no file there.
func (m *DiskMonitor) Run(ctx context.Context, dir string) {
	var file *os.File
	m.run(ctx, func() (err error) {
		if file == nil {
			if file, err = createUnnamed(dir); err != nil {
				return err
			}
			context.AfterFunc(ctx, func() { file.Close() })
		}

		if _, err := file.WriteAt(make([]byte, probeBytes), 0); err != nil {
			return err
		}
		return file.Sync()
	})
}

func createUnnamed(dir string) (*os.File, error) {
	f, err := osfile.CreateTemp(dir, ".speed")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (m *DiskMonitor) run(ctx context.Context, write func() error) {
	for ticks := time.Tick(probeInterval); ctx.Err() == nil; {
		m.measure(ctx, write)
		select {
		case <-ticks:
		case <-ctx.Done():
		}
	}
}

// measure counts its own wake-ups during a write. A process that is short of CPU time has few of them, however long the write
// seems to take.
func (m *DiskMonitor) measure(ctx context.Context, write func() error) {
	began, done := time.Now(), make(chan error, 1)
	go func() { done <- write() }()

	for {
		select {
		case <-ctx.Done():
			return
		case err := <-done:
			m.finish(time.Since(began), err)
			return
		case <-time.After(waitStep):
		}

		runtime.Gosched() // a timer's goroutine would otherwise overtake a writer that waits for a CPU
		m.mu.Lock()
		m.running = probe{elapsed: time.Since(began), waited: m.running.waited + waitStep}
		m.mu.Unlock()
	}
}

func (m *DiskMonitor) finish(elapsed time.Duration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.recent = append(m.recent, probe{elapsed: max(elapsed, 1), waited: m.running.waited})
	m.recent = m.recent[max(0, len(m.recent)-recentProbes):]
	if m.speedLocked().IsSlow() {
		m.slowAt = time.Now()
	}

	m.running = probe{}
	if err != nil { // a disk that fails quickly is not a fast one
		m.recent = nil
	}
}

// Speed returns the present result. It never waits for the disk.
func (m *DiskMonitor) Speed() DiskSpeed {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.speedLocked()
}

func (m *DiskMonitor) speedLocked() (s DiskSpeed) {
	switch {
	case m.running.waited >= hungSync:
		s.AtLeast, s.AtMost = m.running.waited, m.running.elapsed
	case len(m.recent) == recentProbes:
		var waited, elapsed [recentProbes]time.Duration
		for i, p := range m.recent {
			waited[i], elapsed[i] = p.waited, p.elapsed
		}
		slices.Sort(waited[:])
		slices.Sort(elapsed[:])
		s.AtLeast, s.AtMost = waited[1], max(elapsed[recentProbes-2], m.running.elapsed)
	}

	s.Unreliable = s.IsSlow() || time.Since(m.slowAt) < slowMemory
	return s
}
