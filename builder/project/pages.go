package project

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// pagesOutputDirs are the usual output directories of a Pages project that was configured in Cloudflare's dashboard.
var pagesOutputDirs = []string{"dist", "build", "out", "public", "."}

// detectPages recognizes a Pages project without a Wrangler configuration by its _worker.js or its functions directory.
func (p *Project) detectPages() error {
	pkg, err := p.readPackage()
	if err != nil || exists(p.Dir, "vercel.json") || len(startup.GuessFiles(pkg.Scripts["start"])) > 0 || p.platformStartsJavaScript() {
		return err // the project is meant for another platform too
	}
	dirs := pagesOutputDirs
	if p.staticDir != "" {
		dirs = []string{p.staticDir}
	}
	i := slices.IndexFunc(dirs, func(dir string) bool { return p.findScript(filepath.Join(dir, "_worker.js")) != "" })
	p.examined = append(p.examined, "functions")
	if i < 0 && !hasPagesFunctions(filepath.Join(p.Dir, "functions")) {
		return nil
	}
	if i < 0 {
		if i = slices.IndexFunc(dirs, func(dir string) bool { return exists(p.Dir, dir, "index.html") }); i < 0 {
			i = len(dirs) - 1
		}
	}
	c := &wrangler.Config{File: filepath.Join(p.Dir, "wrangler.toml"), PagesOutput: dirs[i]} // File only anchors the paths
	for _, apply := range []func(*wrangler.Config) error{p.applyWranglerPages, p.applyWranglerAssets, p.applyWranglerBuild} {
		if err := apply(c); err != nil {
			return fmt.Errorf("%s: %w", p.Dir, err)
		}
	}
	return nil
}

var pagesHandlerPattern = regexp.MustCompile(`\bexport\b.*\bonRequest(Get|Post|Put|Patch|Delete|Head|Options)?\b`)

func hasPagesFunctions(dir string) (found bool) {
	_ = filepath.WalkDir(dir, func(file string, e fs.DirEntry, err error) error { // most projects have no such directory
		if err != nil || e.Name() == "node_modules" {
			return fs.SkipDir
		}
		if !found && source.IsJavaScript(file) {
			text, _ := strict.ReadSource(file) // an unreadable file is no evidence
			found = pagesHandlerPattern.Match(text)
		}
		return nil
	})
	return found
}

// pagesPrivateFiles are not published from the output directory of a Pages project, which may be the project itself. They
// are the files that `wrangler pages deploy` leaves out, apart from those that no bundle contains, and the configuration.
const pagesPrivateFiles = "/_worker.js\n/_routes.json\n/functions\nnode_modules\n/.wrangler\n/wrangler.toml\n/wrangler.json\n/wrangler.jsonc\n/perigee.toml\n"

// applyWranglerPages converts a Pages configuration to the equivalent configuration of a Worker with static assets.
func (p *Project) applyWranglerPages(c *wrangler.Config) error {
	if c.PagesOutput == "" {
		return nil
	}
	p.staticIgnoreRules, p.Manifest.Assets.Pages = pagesPrivateFiles, true
	out := p.relativeToProject(c.File, c.PagesOutput)
	c.Assets = wrangler.Assets{Directory: c.PagesOutput, NotFoundHandling: "single-page-application"}
	if exists(p.Dir, out, "404.html") {
		c.Assets.NotFoundHandling = "404-page"
	}
	worker := filepath.Join(out, "_worker.js")
	if p.entryFile = cmp.Or(p.entryFile, p.findScript(worker)); p.entryFile == "" {
		if isDir(p.Dir, "functions") && isDir(p.Dir, out) {
			return fmt.Errorf("the functions directory must be compiled first: run `npx wrangler pages functions build --outdir %s`", worker)
		}
		return nil
	}
	routes := struct{ Include, Exclude []string }{Include: []string{"/*"}}
	if err := strict.ReadJSONC(filepath.Join(p.Dir, out, "_routes.json"), &routes); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var patterns []any
	for _, pattern := range routes.Include {
		if parent, ok := strings.CutSuffix(pattern, "/*"); ok && parent != "" {
			patterns = append(patterns, parent) // on Pages, /api/* also matches /api
		}
		patterns = append(patterns, pattern)
	}
	for _, pattern := range routes.Exclude {
		patterns = append(patterns, "!"+pattern)
	}
	c.Assets.RunWorkerFirst = patterns
	return nil
}
