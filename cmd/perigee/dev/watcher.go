package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"runtime"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// maxOpenWatches is how many files a project may have on macOS, which needs a descriptor for each one that it watches.
const maxOpenWatches = 2000

// watcher reports the changes below a directory. File events are fast, but the system may refuse a watch, or accept it and
// send nothing, as below /mnt/c in WSL. So the watcher always polls too. Only one goroutine may call its methods.
type watcher struct {
	dir    string
	stderr io.Writer

	notifier *fsnotify.Watcher // nil if the watcher only polls
	poller   *poller
	polled   chan []polledChange
	stopPoll func()
	files    fileSet // see function.areUnused

	// A directory that is created, moved or deleted has one event, but the next poll finds each of its files.
	replacedAt map[string]time.Time
}

func startWatcher(dir string, stderr io.Writer) *watcher {
	w := &watcher{dir: dir, stderr: stderr, polled: make(chan []polledChange), replacedAt: map[string]time.Time{}}
	w.poller, w.files = newPoller(dir), fileSet{}
	for file := range w.poller.files {
		w.files[file] = true
	}

	// On Windows, nobody could rename a directory that has a watched one below it.
	hasTooManyFiles := runtime.GOOS == "darwin" && len(w.poller.files) > maxOpenWatches
	if runtime.GOOS != "windows" && !hasTooManyFiles {
		var err error
		if w.notifier, err = fsnotify.NewWatcher(); err != nil {
			w.giveUpEvents(err)
		}
		w.add(dir)
	}
	w.poller.isBackup.Store(w.notifier != nil && osfile.HasReliableEvents(dir))

	ctx, cancel := context.WithCancel(context.Background())
	w.stopPoll = cancel
	go w.poller.run(ctx, w.polled)
	return w
}

// add watches a directory and those below it; a file is watched through its directory.
func (w *watcher) add(path string) {
	if w.notifier == nil {
		return
	}

	err := filepath.WalkDir(path, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil || !e.IsDir():
			return nil // deleted in the meantime, or watched through its directory
		case isUnwatchedDir(path):
			return filepath.SkipDir
		}

		err = w.notifier.Add(path)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
			return nil // it cannot be deployed either
		}
		return err
	})
	if err != nil {
		w.giveUpEvents(err)
	}
}

// giveUpEvents releases all watches, because the nodes and the user's editor share the limit that was reached.
func (w *watcher) giveUpEvents(cause error) {
	fmt.Fprintf(w.stderr, "note: the system refuses to watch more files (%v), so %s is polled, and a reload may take longer\n", cause, w.dir)
	w.poller.isBackup.Store(false)
	w.closeNotifier()
}

// channels returns nil channels if the watcher only polls.
func (w *watcher) channels() (<-chan fsnotify.Event, <-chan error) {
	if w.notifier == nil {
		return nil, nil
	}
	return w.notifier.Events, w.notifier.Errors
}

// follow keeps the watches up to date after an event that leads to a deploy.
func (w *watcher) follow(e fsnotify.Event) {
	if e.Has(fsnotify.Create) {
		w.add(e.Name)
	}
	if e.Op != fsnotify.Write {
		w.replacedAt[filepath.Clean(e.Name)] = time.Now()
	}
}

// isNews reports whether a polled change is more than the result of an event for one of its directories.
func (w *watcher) isNews(c polledChange) bool {
	for dir := filepath.Dir(c.file); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if at := w.replacedAt[dir]; at.After(c.since) && !c.modified.After(at) {
			return false
		}
	}
	return true
}

func (w *watcher) close() {
	w.stopPoll()
	w.closeNotifier()
}

func (w *watcher) closeNotifier() {
	if w.notifier != nil {
		w.notifier.Close()
		w.notifier = nil
	}
}
