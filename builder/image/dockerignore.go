package image

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const dockerIgnoreFile = ".dockerignore"

// dockerIgnore applies a .dockerignore to the added folder.
type dockerIgnore struct {
	patterns *patternmatcher.PatternMatcher // nil if there is no file
	prefix   string                         // the path from the file's directory to the folder
	included []string                       // see Options.Include
	matched  []string                       // the topmost entries that the file lists
	entered  map[string]bool                // listed directories in which an exception may match

	folded *patternmatcher.PatternMatcher // patterns in lower case; nil if case matters
	lines  []string
}

// readDockerIgnore reads the folder's own file, or else the project's. That one does not apply if it lists the whole
// folder, as it often does for a build's output.
func readDockerIgnore(dir, add string) (*dockerIgnore, error) {
	d := &dockerIgnore{entered: map[string]bool{}}
	text, err := strict.ReadThirdPartyConfig(filepath.Join(dir, add, dockerIgnoreFile))
	if err != nil && path.Clean(add) != "." && !errors.Is(err, fs.ErrPermission) {
		d.prefix = path.Clean(add)
		text, err = strict.ReadThirdPartyConfig(filepath.Join(dir, dockerIgnoreFile))
	}
	if err == nil {
		d.lines, err = ignorefile.ReadAll(strings.NewReader(gitignore.Normalize(string(text))))
	}
	if err == nil {
		d.patterns, err = patternmatcher.New(d.lines)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", dockerIgnoreFile, err)
	}
	if d.prefix != "" && d.lists("") {
		d.patterns = nil
	}
	return d, nil
}

// ignoreCase adds the matches in another letter case.
func (d *dockerIgnore) ignoreCase() {
	var lines []string
	for _, line := range d.lines {
		lines = append(lines, gitignore.Fold(line))
	}

	d.folded, _ = patternmatcher.New(lines) // readDockerIgnore has checked the syntax
	if d.prefix != "" && d.listsInAnyCase("") {
		d.folded = nil
	}
}

// DockerIgnored returns those of the paths that the .dockerignore of a directory lists.
func DockerIgnored(dir string, paths []string) []string {
	d, err := readDockerIgnore(dir, ".")
	if err != nil {
		return nil // packing the container reports it
	}
	return slices.DeleteFunc(slices.Clone(paths), func(name string) bool { return !d.lists(name) })
}

// isIncluded also counts the directories above an included path.
func (d *dockerIgnore) isIncluded(name string) bool {
	return slices.ContainsFunc(d.included, func(included string) bool {
		return included == "." || strings.HasPrefix(name+"/", included+"/") || strings.HasPrefix(included, name+"/")
	})
}

func (d *dockerIgnore) lists(name string) bool {
	if d.patterns == nil || d.isIncluded(name) {
		return false
	}
	listed, _ := d.patterns.MatchesOrParentMatches(path.Join(d.prefix, name)) // New has checked the syntax
	return listed || d.listsInAnyCase(name)
}

func (d *dockerIgnore) listsInAnyCase(name string) bool {
	if d.folded == nil || d.isIncluded(name) {
		return false
	}
	listed, _ := d.folded.MatchesOrParentMatches(gitignore.Fold(path.Join(d.prefix, name)))
	return listed
}

// skips reports whether an entry is left out.
func (d *dockerIgnore) skips(e entry) bool {
	if !d.lists(e.path) {
		return false
	}
	if parent := path.Dir(e.path); parent == "." || !d.lists(parent) {
		d.matched = append(d.matched, e.path)
	}
	if e.IsDir() && d.patterns.Exclusions() {
		d.entered[e.path] = true
		return false
	}
	return true
}

// prune drops the listed directories in which no exception has matched.
func (d *dockerIgnore) prune(entries []entry) []entry {
	for _, e := range slices.Backward(entries) {
		if !d.entered[e.path] {
			delete(d.entered, path.Dir(e.path))
		}
	}
	return slices.DeleteFunc(entries, func(e entry) bool { return d.entered[e.path] })
}

// notes names the matches, because such a file often lists the dependencies that a Dockerfile would install.
func (d *dockerIgnore) notes() []string {
	const most = 10
	if len(d.matched) == 0 {
		return nil
	}
	names := strings.Join(d.matched[:min(len(d.matched), most)], ", ")
	if len(d.matched) > most {
		names += fmt.Sprintf(" and %d more", len(d.matched)-most)
	}
	return []string{fmt.Sprintf("%s leaves out %s: if the program needs one, list it under include in perigee.toml", dockerIgnoreFile, names)}
}
