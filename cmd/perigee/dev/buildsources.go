package dev

import (
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// maxRebuilds is how many builds in a row may be caused by changes during the previous one.
const maxRebuilds = 10

// buildSources decides when a build has to run again. File events cannot, because builds write temporary files and
// generated code beside their source, while the user may save a file at the same time.
type buildSources struct {
	isLog func(file string) bool // reports whether the session's output goes to a file

	dir      string
	outputs  []string
	built    snapshot  // the sources of the last build; nil if there was none
	failedAt time.Time // zero unless the last build failed

	builds    int
	rebuilds  int      // see maxRebuilds
	rewritten []string // the files that have changed during every build, such as one with a timestamp
}

// snapshot maps the path of each file in the project to its content.
type snapshot map[string]fileVersion

type fileVersion struct {
	info   fs.FileInfo
	digest perigee.Digest
}

// comparesSources reports whether a project has a build whose outputs are known, so that the other files are its sources.
func comparesSources(p *project.Project) bool {
	return p.RunsBuildScript() || (p.Manifest.Build != "" && p.Manifest.Wasm == bundle.SiteWasm)
}

// beginBuild records the files that a build is about to read.
func (s *buildSources) beginBuild(p *project.Project) {
	s.dir, s.outputs = p.RealDir(), p.BuildOutputs()
	s.built, s.failedAt = s.read(), time.Time{}
}

// endBuild accepts the changes that the build has made itself. Any other change is left for edited to report.
func (s *buildSources) endBuild(p *project.Project, failure error, stderr io.Writer) {
	s.outputs = p.BuildOutputs()
	now := s.read()

	var doubtful []string
	for _, name := range s.changedIn(now) {
		wasRemoved := now[name].info == nil
		isGenerated := p.IsGitignored(name) || (wasRemoved && p.IsGitignored(filepath.Dir(name)))
		if isGenerated && !isLocalVariablesFile(name) {
			s.built[name] = now[name]
		} else {
			doubtful = append(doubtful, name)
		}
	}

	if failure != nil {
		s.failedAt = time.Now()
		if len(doubtful) == 0 {
			return // it may have stopped before it generated anything
		}
	}
	s.acceptRewritten(doubtful, now, stderr)
}

// acceptRewritten recognizes generated files that Git does not ignore. That takes a second build at the start of a session.
func (s *buildSources) acceptRewritten(doubtful []string, now snapshot, stderr io.Writer) {
	s.builds++
	if s.builds == 1 {
		s.rewritten = doubtful
		return
	}

	s.rewritten = slices.DeleteFunc(s.rewritten, func(name string) bool { return !slices.Contains(doubtful, name) })
	s.rebuilds++
	if s.rebuilds == maxRebuilds || len(s.rewritten) == len(doubtful) {
		s.rewritten, s.rebuilds = doubtful, 0
	}

	for _, name := range s.rewritten {
		s.built[name] = now[name]
	}
	if len(s.rewritten) > 0 {
		fmt.Fprintf(stderr, "note: not building again for %s, which changed during each build: list generated files in .gitignore, or save another edit\n",
			strings.Join(abbreviate(s.rewritten), ", "))
	}
}

// edited returns the files that differ from the sources of the last build.
func (s *buildSources) edited() []string { return s.changedIn(s.read()) }

func (s *buildSources) changedIn(now snapshot) []string {
	all := maps.Clone(now)
	maps.Copy(all, s.built)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool {
		isUnchanged := now[name].digest == s.built[name].digest && !s.isRetry(now[name])
		return isUnchanged || s.isOutput(filepath.Join(s.dir, name))
	})
}

// isRetry reports whether a file was saved after a failed build. Any save counts, because the cause of the failure may be
// elsewhere, such as a missing package.
func (s *buildSources) isRetry(file fileVersion) bool {
	if s.failedAt.IsZero() || file.info == nil {
		return false
	}

	saved := file.info.ModTime()
	return saved.After(s.failedAt) && saved.Before(time.Now())
}

func (s *buildSources) isOutput(file string) bool {
	return slices.ContainsFunc(s.outputs, func(output string) bool { return source.Contains(filepath.Join(s.dir, output), file) })
}

// read hashes the watched files that have been written since the last build.
func (s *buildSources) read() snapshot {
	files := snapshot{}
	_ = filepath.WalkDir(s.dir, func(file string, e fs.DirEntry, err error) error { // the build reports unreadable files
		switch {
		case err != nil || file == s.dir:
			return nil
		case e.IsDir() && (isUnwatchedDir(file) || s.isOutput(file)):
			return filepath.SkipDir
		}

		info, err := os.Stat(file)
		isRegular := err == nil && info.Mode().IsRegular()
		isIgnored := ignoredByWatcher(file) || isViteTempFile(file) || s.isLog(file)
		if !isRegular || isIgnored {
			return nil
		}

		name, _ := filepath.Rel(s.dir, file) // cannot fail: the file is below dir
		version := s.built[name]
		isCurrent := version.info != nil && version.info.Size() == info.Size() && version.info.ModTime().Equal(info.ModTime())
		if !isCurrent {
			version = fileVersion{info, digestOfFile(file)}
		}
		files[name] = version
		return nil
	})
	return files
}
