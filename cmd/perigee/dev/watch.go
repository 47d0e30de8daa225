package dev

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/image"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/pyproject"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/manifest/spin"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

// debounceDelay is how long files must be unchanged before a deploy, because an editor or a checkout writes
// several in a row.
const debounceDelay = 200 * time.Millisecond

// sourceFileDebounceDelay is debounceDelay for a source file, or when only one file has changed, as after a save.
const sourceFileDebounceDelay = 30 * time.Millisecond

// redeployOnChange redeploys the function whenever one of its files changes, until ctx is canceled.
func (f *function) redeployOnChange(ctx context.Context) {
	w := f.watcher
	seen, changed := fileDigests{}, map[string]bool{}
	quiet := time.NewTimer(time.Hour) // debounces file events
	quiet.Stop()
	pause := debounceDelay
	if source.IsSupportedFile(f.Dir) || source.IsPython(f.project.Manifest.Source) {
		pause = sourceFileDebounceDelay
	}
	record := func(file string, wasCreated bool) {
		file = filepath.Clean(file)
		if _, isRecorded := changed[file]; !isRecorded {
			changed[file] = wasCreated
		}
		quiet.Reset(pause)
		if len(changed) == 1 {
			quiet.Reset(sourceFileDebounceDelay)
		}
	}

	var inputPace pacer
	poll := time.NewTicker(time.Second)
	defer poll.Stop()
	for {
		events, errs := w.channels()
		select {
		case <-ctx.Done():
			return
		case <-poll.C:
			isDue := f.isUnblocked()
			if !isDue && len(changed) == 0 {
				inputPace.run(func() { isDue = f.inputsChanged() })
			}
			if isDue {
				f.deploy(ctx)
			}
		case e := <-events:
			if e.Op != fsnotify.Chmod && f.mayBeEdit(e.Name) {
				w.follow(e)
				record(e.Name, e.Has(fsnotify.Create))
			}
		case changes := <-w.polled:
			for _, c := range changes {
				if w.isNews(c) && f.mayBeEdit(c.file) {
					record(c.file, false)
				}
			}
		case err := <-errs:
			fmt.Fprintf(f.session.Stderr, "watch %s: %v\n", f.Dir, err)
		case <-quiet.C:
			var names []string
			if f.sources != nil {
				names = abbreviate(f.sources.edited())
			} else {
				names = seen.changedFiles(changed)
			}
			areUnused := f.areUnused(changed)
			clear(changed)
			if len(names) > 0 && !areUnused {
				fmt.Fprintf(f.session.Stderr, "\n%s%s changed\n", f.session.label(f.name), strings.Join(names, ", "))
				f.deploy(ctx)
			}
		}
	}
}

func (f *function) mayBeEdit(path string) bool {
	if ignoredByWatcher(path) {
		return false
	}

	isGenerated := isCacheDir(path) || f.isBuildOutput(path) || f.session.isOwnOutput(path)
	return !isGenerated
}

// trackInputs records the files of a bundle, so that they are polled. The watcher gets all but those that it does not see: the
// ones in other packages of a workspace or in hidden build directories such as .output. After a failed bundle, the previous
// lists stay.
func (f *function) trackInputs(p *project.Project) {
	f.project = p
	if p.Inputs != nil {
		f.inputModTimes = map[string]time.Time{}
	}

	var watched []string
	watchedDirs := map[string]bool{p.RealDir(): true}
	for _, file := range p.Inputs {
		if strings.Contains(file, "node_modules") {
			continue
		}

		isRebuilt := f.sources != nil && source.Contains(p.RealDir(), file) // sources covers the project's own files
		if path, ok := f.watchedPath(file, watchedDirs); ok {
			watched = append(watched, path)
		} else if !isRebuilt {
			f.inputModTimes[file] = time.Time{}
		}
	}
	if watched != nil {
		f.watcher.poller.inputs.Store(&watched)
	}
	f.inputsChanged()
}

// watchedPath returns the watcher's path for a file whose path has no links, and whether the watcher reports its edits.
// watchedDirs caches the results for directories.
func (f *function) watchedPath(file string, watchedDirs map[string]bool) (path string, isWatched bool) {
	name, err := filepath.Rel(f.project.RealDir(), file)
	if f.watcher == nil || err != nil || !filepath.IsLocal(name) {
		return "", false
	}

	var isWatchedDir func(dir string) bool
	isWatchedDir = func(dir string) bool {
		if _, known := watchedDirs[dir]; !known && dir != filepath.Dir(dir) {
			watchedDirs[dir] = !isUnwatchedDir(dir) && isWatchedDir(filepath.Dir(dir))
		}
		return watchedDirs[dir]
	}
	path = filepath.Join(f.project.Dir, name)
	return path, isWatchedDir(filepath.Dir(file)) && f.mayBeEdit(path)
}

// inputsChanged reports whether a tracked file has changed since the last call.
func (f *function) inputsChanged() (changed bool) {
	for file, before := range f.inputModTimes {
		if info, err := os.Stat(file); err == nil && !info.ModTime().Equal(before) {
			f.inputModTimes[file], changed = info.ModTime(), true
		}
	}
	return changed
}

// isBuildOutput reports whether a path is in a conventional output directory of the project's build command.
// Framework builds contain timestamps, so reacting to their output would rebuild forever.
func (f *function) isBuildOutput(path string) bool {
	rel, err := filepath.Rel(f.project.Dir, path)
	switch {
	case f.session.NoBuild:
		return false
	case f.sources != nil && comparesSources(f.project):
		return f.sources.isOutput(filepath.Join(f.project.RealDir(), rel))
	}

	m := f.project.Manifest
	if err != nil || m.Build == "" {
		return false
	}
	if c := m.Container; c != nil {
		top, _, _ := strings.Cut(filepath.ToSlash(rel), "/")
		archive, _ := image.LocalPath(".", c.Image)
		isBelow := func(dir string) bool {
			return strings.HasPrefix(filepath.ToSlash(rel)+"/", filepath.ToSlash(filepath.Clean(dir))+"/")
		}
		if isBelow(c.Add) || isBelow(archive) || slices.Contains([]string{"target", "bin", "obj", "vendor"}, top) {
			return true
		}
	}

	mayUseFramework := m.Source != "" || m.Container != nil || spin.Env(m.Env).IsApp()
	return mayUseFramework && slices.ContainsFunc(strings.Split(filepath.ToSlash(rel), "/"), func(name string) bool {
		return name == "dist" || name == "build" || name == "out" || isViteTempFile(name)
	})
}

func isViteTempFile(path string) bool { return strings.Contains(filepath.Base(path), ".timestamp-") }

// isOwnOutput reports whether the session's output is redirected to a file. Each deploy would otherwise cause the next.
func (d *session) isOwnOutput(path string) bool {
	changed, err := os.Stat(path)
	return err == nil && slices.ContainsFunc([]io.Writer{d.Stdout, d.Stderr, os.Stdout, os.Stderr}, func(w io.Writer) bool {
		f, ok := suggest.Verbatim(w).(*os.File)
		if !ok {
			return false
		}
		own, err := f.Stat()
		return err == nil && os.SameFile(own, changed)
	})
}

// fileDigests holds the digests of changed files. Without it, a build that rewrites a file with the same content would
// trigger the next build.
type fileDigests map[string]perigee.Digest

// digestOfFile hashes a file of any size in constant memory. The digest of a deleted file or a directory is zero.
func digestOfFile(file string) perigee.Digest {
	f, err := os.Open(file)
	if err != nil {
		return perigee.Digest{}
	}
	defer f.Close()
	h := digest.New()
	if _, err := io.Copy(h, f); err != nil {
		return perigee.Digest{}
	}
	return digest.FromHash(h)
}

// changedFiles returns the names of the files whose content has changed, abbreviated after three.
func (c fileDigests) changedFiles(files map[string]bool) (names []string) {
	for _, file := range slices.Sorted(maps.Keys(files)) {
		sum := digestOfFile(file)
		if before, known := c[file]; known && before == sum {
			continue
		}
		c[file] = sum
		names = append(names, file)
	}
	return abbreviate(names)
}

// abbreviate returns the base names of the first three files.
func abbreviate(files []string) (names []string) {
	for _, file := range files {
		if len(names) < 3 {
			names = append(names, filepath.Base(file))
		} else if len(names) == 3 {
			names = append(names, "…")
		}
	}
	return names
}

func isUnwatchedDir(path string) bool {
	return ignoredByWatcher(path) || pyproject.IsEnvironment(path) || isCacheDir(path)
}

// isCacheDir reports whether a directory is marked as a cache, like Cargo's target directory.
func isCacheDir(path string) bool {
	_, err := os.Stat(filepath.Join(path, "CACHEDIR.TAG"))
	return err == nil
}

// goTempSuffix ends the name of a file that `go build` briefly creates next to its output.
const goTempSuffix = "-go-tmp-umask"

// ignoredByWatcher reports whether a path is build output, a log, an editor's file or part of version control. Installed packages
// are ignored too, because installing one also changes the package list.
func ignoredByWatcher(path string) bool {
	name := filepath.Base(path)
	isPackages := name == "node_modules"
	isOutput := name == "__pycache__" || slices.Contains([]string{".wasm", ".log", ".tsbuildinfo"}, filepath.Ext(name))
	isTemporary := strings.HasSuffix(name, goTempSuffix) || strings.HasSuffix(name, "~")
	if isPackages || isOutput || isTemporary {
		return true
	}

	isHidden := strings.HasPrefix(name, ".") && name != "." && name != ".."
	isSettings := name == ".perigeeignore" || isLocalVariablesFile(path)
	return isHidden && !isSettings
}
