package dev

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	// editCheckInterval is longer than most deploys take, so those never read the project's directories.
	editCheckInterval = 2 * time.Second

	// maxInterruptions lets a slow startup finish although another program keeps writing to the project.
	maxInterruptions = 3
)

var errEdited = errors.New("a file has changed during the deploy")

// deployLatest is like tryDeploy, but starts again if a file is saved while the function starts. The edit may be the fix for a
// startup that hangs.
func (f *function) deployLatest(ctx context.Context) error {
	for f.interruptions = 0; ; f.interruptions++ {
		err := f.tryDeploy(ctx)
		if !errors.Is(err, errEdited) {
			return err
		}
		fmt.Fprintf(f.session.Stderr, "\n%sa file changed before the function had started, so the deploy starts again\n", f.session.label(f.name))
	}
}

// untilEdited returns a context that an edit cancels. The caller must not change f until it has called stop. The watcher's events
// are left for redeployOnChange.
func (f *function) untilEdited(ctx context.Context) (_ context.Context, stop func() (wasEdited bool)) {
	if f.watcher == nil || f.interruptions >= maxInterruptions {
		return ctx, func() bool { return false }
	}

	ctx, cancel := context.WithCancelCause(ctx)
	done, since := make(chan struct{}), time.Now()
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			backoff.Sleep(ctx, editCheckInterval)
			if ctx.Err() == nil && f.wasEditedSince(since) {
				cancel(errEdited)
			}
		}
	}()

	return ctx, func() bool {
		cancel(nil)
		<-done
		return errors.Is(context.Cause(ctx), errEdited)
	}
}

func (f *function) wasEditedSince(since time.Time) (edited bool) {
	isNewer := func(file string) bool {
		info, err := os.Stat(file)
		return err == nil && info.ModTime().After(since) && info.ModTime().Before(time.Now())
	}
	for file := range f.inputModTimes {
		if isNewer(file) {
			return true
		}
	}

	_ = filepath.WalkDir(f.project.Dir, func(file string, e fs.DirEntry, err error) error { // the build reports unreadable files
		switch {
		case err != nil || file == f.project.Dir:
		case e.IsDir() && isUnwatchedDir(file):
			return filepath.SkipDir
		case !e.IsDir() && isNewer(file) && f.mayBeEdit(file):
			edited = true
			return filepath.SkipAll
		}
		return nil
	})
	return edited
}
