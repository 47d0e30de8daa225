package source

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// A module that require or import() loads is lazy, and so are its dependencies. If a file of a package without side effects
// passes on such a module with "export *", esbuild drops that file, and with it the call that evaluates the module. The
// names that others import from the file then stay undefined. A file that is itself lazy keeps the call.

var exportStarPattern = regexp.MustCompile(`\bexport\s*\*\s*from\s*["']([^"']+)`)

// moduleGraph is a part of esbuild's metafile.
type moduleGraph struct {
	Inputs map[string]struct {
		Format  string
		Imports []struct{ Path, Kind, Original string }
	}
	Outputs map[string]struct{ Inputs map[string]struct{} }
}

// buildKeepingBarrels builds the module in o.Stdin, and repeats the build until no such file is dropped.
func buildKeepingBarrels(o esbuild.BuildOptions) esbuild.BuildResult {
	o.Metafile = true
	added := map[string]bool{}
	for {
		r := esbuild.Build(o)
		var graph moduleGraph
		_ = json.Unmarshal([]byte(r.Metafile), &graph) // a failed build has no metafile

		known := len(added)
		for _, file := range graph.droppedBarrels(o.AbsWorkingDir) {
			if !added[file] {
				added[file] = true
				o.Stdin.Contents += fmt.Sprintf("(() => import(%s));\n", quoteJS(file)) // esbuild removes this statement
			}
		}
		if len(added) == known {
			return r
		}
	}
}

// droppedBarrels returns the files that are not in the bundle although they pass on the exports of a lazy module.
func (g moduleGraph) droppedBarrels(dir string) (files []string) {
	lazy := map[string]bool{}
	for _, input := range g.Inputs {
		for _, imported := range input.Imports {
			if imported.Kind != "import-statement" {
				g.mark(lazy, imported.Path)
			}
		}
	}

	bundled := g.Outputs[scriptName].Inputs
	for _, name := range slices.Sorted(maps.Keys(g.Inputs)) {
		if _, isBundled := bundled[name]; isBundled || lazy[name] {
			continue
		}
		for _, imported := range g.Inputs[name].Imports {
			isLazyModule := lazy[imported.Path] && g.Inputs[imported.Path].Format == "esm"
			if file := filepath.Join(dir, name); isLazyModule && exportsAllOf(file, imported.Original) {
				files = append(files, file)
			}
		}
	}
	return files
}

// mark adds a module and its dependencies to a set.
func (g moduleGraph) mark(set map[string]bool, name string) {
	if set[name] {
		return
	}
	set[name] = true
	for _, imported := range g.Inputs[name].Imports {
		g.mark(set, imported.Path)
	}
}

// exportsAllOf reports whether a file has the statement: export * from specifier.
func exportsAllOf(file, specifier string) bool {
	text, _ := os.ReadFile(file) // an embedded module is not on the disk
	return slices.ContainsFunc(exportStarPattern.FindAllSubmatch(text, -1), func(m [][]byte) bool { return string(m[1]) == specifier })
}
