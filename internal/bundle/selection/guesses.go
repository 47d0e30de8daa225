package selection

import (
	"path"
	"slices"
	"strings"
)

// These rules leave out what is probably not meant to be deployed. Unlike those for clutter, a project can override them.

// installerFiles are beside a node_modules directory or in it, if a package manager has created it. Paths are relative to it.
var installerFiles = strings.Fields(`../package.json ../deno.json ../deno.jsonc
	.bin .deno .modules.yaml .package-lock.json .yarn-integrity .yarn-state.yml`)

// overridesGuesses reports whether .perigeeignore has the line !NAME. A pattern such as !* is not enough, because it was
// written without that file in mind.
func (s Selector) overridesGuesses(name string, isDir bool) bool {
	return s.is(Guessed|Included) && s.rules().ExceptsByName(name, isDir) && !reservedNames.match(name)
}

func (s Selector) isGuessedPrivate(name string) bool {
	return path.Dir(name) == "." && slices.ContainsFunc(s.Guesses, func(pattern string) bool {
		return patterns{strings.ToLower(pattern)}.match(name)
	})
}

func (s Selector) isHidden(name string) bool {
	// A build that copies files from packages keeps their paths.
	isPackageStore := s.is(Public) && strings.HasSuffix(name, "node_modules/.pnpm")

	base := path.Base(name)
	return s.inHiddenDir || (strings.HasPrefix(base, ".") && base != ".well-known" && !isPackageStore)
}

// isToolDir reports whether a path holds installed packages or a cache. Builds such as Expo's also write a directory
// node_modules, for the fonts and images that come from packages.
func (s Selector) isToolDir(file string) bool {
	if (patterns{"node_modules"}).match(file) {
		return slices.ContainsFunc(installerFiles, func(name string) bool { return exists(file, name) })
	}
	return patterns{"__pycache__"}.match(file) || exists(file, "pyvenv.cfg")
}
