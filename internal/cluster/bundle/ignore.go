package bundle

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// ignoreFile lists static files that must not be published. It is at the top of the files directory and has the
// syntax of .gitignore.
const ignoreFile = ".assetsignore"

// assetsIgnoreRules follow the user's rules if the manifest has [assets]. They keep server code and configuration
// out of the bundle.
const assetsIgnoreRules = `
/_worker.js
/_routes.json
/perigee.toml
/.wrangler
` + keepRuleFiles

// keepRuleFiles keeps _headers and _redirects in the bundle of a site that applies them. Such a site never serves them.
const keepRuleFiles = `
!/_headers
!/_redirects
`

// ignoreList holds the rules of an ignore file. As in Wrangler, matching ignores case.
type ignoreList struct{ rules gitignore.Rules }

// readIgnoreList reads the ignore file of a directory, if it has one, and appends extra rules.
func readIgnoreList(dir fs.FS, extra string) (ignoreList, error) {
	text, err := strict.ReadThirdPartyConfigFS(dir, ignoreFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return ignoreList{}, err
	}
	rules, err := gitignore.Parse(ignoreFile, "", strings.ToLower(string(text)+extra))
	return ignoreList{rules}, err
}

func (l ignoreList) ignores(name string, isDir bool) bool {
	name = strings.ToLower(name)
	ignored, matched := l.rules.Match(name, isDir)
	return ignored || (!matched && name == ignoreFile)
}
