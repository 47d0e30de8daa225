package pyproject

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// distutilsSource has the last copy of distutils that imports no other package.
const distutilsSource = "setuptools==69.5.1"

// distutilsImportPattern matches only unconditional imports, because other code usually has an alternative.
var distutilsImportPattern = regexp.MustCompile(`(?m)^(import|from) distutils\b`)

// addDistutils provides distutils, which Python 3.12 removed, if the project's own code imports it. Elsewhere setuptools
// does that with a .pth file, which the engine does not run.
func (c *collector) addDistutils(ctx context.Context) error {
	const target = LibDir + "/distutils"
	names := slices.Sorted(maps.Keys(c.Files))
	at := slices.IndexFunc(names, func(name string) bool {
		return path.Ext(name) == ".py" && !isWithinDir(name, LibDir) && path.Base(name) != "setup.py" && !testFilePattern.MatchString(name) &&
			bytes.Contains(c.Files[name], []byte("distutils")) && distutilsImportPattern.Match(c.Files[name])
	})
	if at < 0 || slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(strings.TrimPrefix(name, LibDir+"/"), "distutils/") }) {
		return nil
	}
	site, err := c.installOne(ctx, distutilsSource)
	if err != nil {
		return fmt.Errorf("%s imports distutils, which Python 3.12 removed: %w", names[at], err)
	}
	c.warn("%s imports distutils, which Python 3.12 removed, so it gets the copy in %s", names[at], distutilsSource)
	return c.walk(walkState{diskPath: filepath.Join(site, "setuptools", "_distutils"), bundlePath: target})
}
