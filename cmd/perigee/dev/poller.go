package dev

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/machine"
)

const (
	pollInterval = 500 * time.Millisecond

	// A scan of a large project is followed by a pause of this many times its CPU time, and its duration. The duration
	// matters if another machine does the work, as for /mnt/c in WSL.
	pausePerCPUTime  = 150
	pausePerDuration = 3

	// backupSlowdown lengthens that pause if scans only find the rare edits without an event, such as through a hard link.
	backupSlowdown = 10

	// maxRecentFiles is how many of the last changed files are still polled during such a pause.
	maxRecentFiles = 16
)

// poller finds the changes below a directory by comparing sizes and modification times.
type poller struct {
	dir       string
	files     map[string]fileStamp
	recent    []string
	scannedAt time.Time // the start of the last scan
	pace      pacer
	isBackup  atomic.Bool // file events report the edits; any goroutine may set it

	// The program's own files are the likeliest to be edited, so they do not wait for a scan of a large project.
	inputs    atomic.Pointer[[]string] // any goroutine may set them
	inputPace pacer
}

// fileStamp is zero for a missing file.
type fileStamp struct{ size, modified int64 }

func stampOf(info fs.FileInfo, err error) fileStamp {
	if err != nil {
		return fileStamp{}
	}
	return fileStamp{info.Size(), info.ModTime().UnixNano()}
}

// polledChange is a file that was created, written or deleted.
type polledChange struct {
	file     string
	modified time.Time
	since    time.Time // the change happened later
}

func newPoller(dir string) *poller {
	p := &poller{dir: dir}
	p.inputs.Store(new([]string))
	p.pace.run(func() { p.files, p.scannedAt = p.scan(), time.Now() })
	return p
}

func (p *poller) run(ctx context.Context, out chan<- []polledChange) {
	for backoff.Sleep(ctx, pollInterval) {
		if changes := p.poll(); len(changes) > 0 {
			select {
			case <-ctx.Done():
			case out <- changes:
			}
		}
	}
}

// poll returns the changes since the last call. If no scan is due, it looks only at the recent files and the inputs.
func (p *poller) poll() (changes []polledChange) {
	compare := func(file string, now fileStamp) {
		if now != p.files[file] {
			changes = append(changes, polledChange{file: file, modified: time.Unix(0, now.modified), since: p.scannedAt})
		}
	}

	scanned := p.pace.run(func() {
		start, files := time.Now(), p.scan()
		for file, now := range files {
			compare(file, now)
		}
		for file := range p.files {
			if _, exists := files[file]; !exists {
				compare(file, fileStamp{})
			}
		}
		p.files, p.scannedAt = files, start
	})

	if scanned && p.isBackup.Load() {
		p.pace.next = time.Now().Add(backupSlowdown * time.Until(p.pace.next))
	}

	check := func(file string) {
		now := stampOf(os.Lstat(file))
		compare(file, now)
		p.files[file] = now
	}
	if !scanned {
		for _, file := range p.recent {
			check(file)
		}
		p.inputPace.run(func() {
			for _, file := range *p.inputs.Load() {
				if _, isKnown := p.files[file]; isKnown { // the next scan finds a new one
					check(file)
				}
			}
		})
	}

	for _, c := range changes {
		if !slices.Contains(p.recent, c.file) {
			p.recent = append(p.recent[max(0, len(p.recent)+1-maxRecentFiles):], c.file)
		}
	}
	return changes
}

func (p *poller) scan() map[string]fileStamp {
	files := make(map[string]fileStamp, len(p.files))
	p.scanDir(p.dir, files)
	return files
}

func (p *poller) scanDir(dir string, files map[string]fileStamp) {
	entries, _ := os.ReadDir(dir) // the build reports an unreadable directory
	for _, e := range entries {
		switch file := filepath.Join(dir, e.Name()); {
		case e.IsDir() && !isUnwatchedDir(file):
			p.scanDir(file, files)
		case !e.IsDir() && !ignoredByWatcher(file):
			files[file] = stampOf(e.Info())
		}
	}
}

// pacer keeps repeated work below one percent of a core. The zero value is ready to use.
type pacer struct{ next time.Time }

// run calls work and returns true, unless the last call was too recent for its cost.
func (p *pacer) run(work func()) bool {
	start := time.Now()
	if start.Before(p.next) {
		return false
	}

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cpuAtStart := machine.ThreadTime()
	work()

	pause := max(pausePerCPUTime*(machine.ThreadTime()-cpuAtStart), pausePerDuration*time.Since(start))
	p.next = time.Now().Add(pause)
	return true
}
