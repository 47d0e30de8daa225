package dev

import (
	"errors"
	"os"
	"slices"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// dataLocks lets only one session save a function's stores, because each save replaces whole files. A session that came second
// never takes over: its copy lacks the later changes of the first. The zero value is ready to use.
type dataLocks struct {
	held    map[string]*os.File // by directory
	foreign []string            // the directories that another session had locked
}

// claim locks a directory, unless it has tried before. It ignores other failures, because the file system may have no locks,
// and a save reports an unusable directory.
func (l *dataLocks) claim(dir string) {
	if l.held[dir] != nil || l.isForeign(dir) {
		return
	}

	_ = os.MkdirAll(dir, 0o700)
	f, err := osfile.OpenDirLock(dir)
	if err != nil {
		return
	}
	if err := osfile.TryLock(f); errors.Is(err, osfile.ErrLocked) {
		f.Close()
		l.foreign = append(l.foreign, dir)
		return
	}
	if l.held == nil {
		l.held = map[string]*os.File{}
	}
	l.held[dir] = f
}

func (l *dataLocks) isForeign(dir string) bool { return slices.Contains(l.foreign, dir) }

func (l *dataLocks) release() {
	for _, f := range l.held {
		f.Close()
	}
	l.held = nil
}
