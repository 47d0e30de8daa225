package bundle

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee/internal/strict"
)

// ignoreFile lists static files that must not be published. It is at the top of the files directory and has the
// syntax of .gitignore.
const ignoreFile = ".assetsignore"

// assetsIgnoreRules follow the user's rules if the manifest has [assets]. They keep server code and configuration
// out of the bundle. _headers and _redirects stay in it because nodes read them; they are never served.
const assetsIgnoreRules = `
/_worker.js
/_routes.json
/perigee.toml
/.wrangler
!/_headers
!/_redirects
`

// ignoreList holds the rules of an ignore file. The last matching rule decides.
type ignoreList []ignoreRule

type ignoreRule struct {
	pattern          string
	negated, dirOnly bool
}

// readIgnoreList reads the ignore file of a directory, if it has one, and appends extra rules.
func readIgnoreList(dir fs.FS, extra string) (ignoreList, error) {
	text, err := fs.ReadFile(dir, ignoreFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	list := ignoreList{{pattern: ignoreFile}}
	for i, line := range strings.Split(string(strict.Text(text))+extra, "\n") {
		line = strings.TrimRight(line, " \t\r")
		if line == "" || line[0] == '#' {
			continue
		}
		var rule ignoreRule
		line, rule.negated = strings.CutPrefix(line, "!")
		line, rule.dirOnly = strings.CutSuffix(line, "/")
		if !strings.Contains(line, "/") {
			line = "**/" + line
		}
		if strings.HasSuffix(line, "/**") {
			line += "/*" // the contents, but not the directory itself
		}
		// Braces are literal in .gitignore. Like Wrangler, matching ignores case.
		rule.pattern = strings.NewReplacer("{", `\{`, "}", `\}`).Replace(strings.ToLower(strings.TrimPrefix(line, "/")))
		if !doublestar.ValidatePattern(rule.pattern) {
			return nil, fmt.Errorf("%s:%d: invalid pattern: use the syntax of .gitignore", ignoreFile, i+1)
		}
		list = append(list, rule)
	}
	return list, nil
}

func (l ignoreList) ignores(name string, isDir bool) (ignored bool) {
	name = strings.ToLower(name)
	for _, rule := range l {
		if (isDir || !rule.dirOnly) && doublestar.MatchUnvalidated(rule.pattern, name) {
			ignored = !rule.negated
		}
	}
	return ignored
}
