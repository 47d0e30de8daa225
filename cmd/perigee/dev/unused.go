package dev

import (
	"maps"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee/builder/source"
)

// areUnused reports whether changes cannot affect the live function, as with an edit to a test. changed says of each file whether
// its first event was its creation. The caller must pass all changes, because they keep the watcher's list of files current.
func (f *function) areUnused(changed map[string]bool) bool {
	// A build may read any file. After a failure, any save is a retry.
	p := f.project
	hasBuild := !f.session.NoBuild && (p.RunsBuildScript() || p.Manifest.Build != "")
	unused := f.isCurrent && !hasBuild

	for file, wasCreated := range changed {
		existed, exists := f.watcher.files.update(file)

		// Adding or removing a script can change what an import resolves to.
		isEdit := existed && exists && (source.IsJavaScript(file) || filepath.Ext(file) == ".md")
		isTemporary := wasCreated && !existed && isAbsent(file)

		name, err := filepath.Rel(p.Dir, file)
		isCandidate := unused && (isEdit || isTemporary)
		unused = isCandidate && err == nil && !p.MayUse(filepath.Join(p.RealDir(), name))
	}
	return unused
}

func isAbsent(path string) bool {
	_, err := os.Lstat(path)
	return os.IsNotExist(err)
}

// fileSet holds files that are known to exist. It lacks those that have come with a whole directory.
type fileSet map[string]bool

// update takes note of a changed file or directory.
func (s fileSet) update(path string) (existed, exists bool) {
	info, err := os.Lstat(path)
	existed, exists = s[path], err == nil && info.Mode().IsRegular()
	switch {
	case exists:
		s[path] = true
	case existed:
		delete(s, path)
	default:
		maps.DeleteFunc(s, func(file string, _ bool) bool { return source.Contains(path, file) })
	}
	return existed, exists
}
