package project

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// vercelIgnore holds .vercelignore. Vercel never receives the files that it lists, so they are neither functions nor static files.
type vercelIgnore struct {
	text  string
	rules gitignore.Rules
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
	return vercelIgnore{string(text), rules}, err
}

// excludes reports whether the rules list a path or one of its parents.
func (v vercelIgnore) excludes(name string, isDir bool) bool {
	ignored, _ := v.rules.Match(name, isDir)
	return ignored || (strings.Contains(strings.Trim(name, "/"), "/") && v.excludes(path.Dir(name), true))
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
