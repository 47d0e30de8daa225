package project

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// vercelIgnore holds .vercelignore. Vercel never receives the files that it lists, so they are neither functions nor static files.
type vercelIgnore struct {
	text  string
	rules gitignore.Rules

	project    *Project
	repository *selection.Repository
}

// trailingBackslashPattern matches the end of a directory as Windows writes it. The backslash has nothing to escape there.
var trailingBackslashPattern = regexp.MustCompile(`(?m)^([^\\\n]+)\\$`)

func (p *Project) readVercelIgnore() (vercelIgnore, error) {
	file := filepath.Join(p.Dir, ".vercelignore")
	text, err := strict.ReadThirdPartyConfig(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return vercelIgnore{}, err
	}
	text = trailingBackslashPattern.ReplaceAll([]byte(gitignore.Normalize(string(text))), []byte("$1/"))
	rules, err := gitignore.Parse(file, "", string(text))
	return vercelIgnore{
		text:       string(text),
		rules:      rules,
		project:    p,
		repository: selection.RepositoryOf(p.realDir),
	}, err
}

// excludes reports whether the rules list a path or one of its parents.
func (v vercelIgnore) excludes(name string, isDir bool) bool {
	ignored, _ := v.rules.Match(name, isDir)
	ignored = ignored || v.excludesInOtherCase(name, isDir)
	return ignored || (strings.Contains(strings.Trim(name, "/"), "/") && v.excludes(path.Dir(name), true))
}

// excludesInOtherCase warns about every match, because Linux would deploy the path.
func (v vercelIgnore) excludesInOtherCase(name string, isDir bool) bool {
	listed, _ := v.rules.MatchAnyCase(name, isDir)
	if !listed || !v.repository.IgnoresCase(filepath.Join(v.project.realDir, name)) {
		return false
	}

	warning := name + " is listed in .vercelignore" + selection.OtherCase + ": correct the rule's spelling, so that it is left out on every system"
	if !slices.Contains(v.project.warnings, warning) {
		v.project.warn("%s", warning)
	}
	return true
}

var globCharacterPattern = regexp.MustCompile(`[\\*?\[\] ]`)

// rulesBelow returns ignore rules, relative to a directory of the project, that name the excluded files in it.
func (v vercelIgnore) rulesBelow(project, dir string) string {
	var rules strings.Builder
	_ = fs.WalkDir(os.DirFS(project), dir, func(name string, entry fs.DirEntry, err error) error { // packing reports errors
		if err == nil && v.excludes(name, entry.IsDir()) {
			rules.WriteString(globCharacterPattern.ReplaceAllString(strings.TrimPrefix(name, dir), `\$0`) + "\n")
			if entry.IsDir() {
				return fs.SkipDir
			}
		}
		return nil
	})
	return rules.String()
}
