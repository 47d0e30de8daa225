package source

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// resolver finds the built-in modules and rejects files outside the project.
type resolver struct {
	dir                     string // the directory that paths in the bundle are relative to
	root                    string // no file outside this directory is bundled
	platform                *Platform
	deno                    *denoResolver
	preferNodePackageBuilds bool               // whether packages resolve to their builds for Node.js
	includedFiles           []string           // the files of Options.Include
	selector                selection.Selector // finds the files that the code names
	startupHooks            bool               // whether known libraries get their startup code
	hookMatches             hookMatches
	adaptedFiles            sync.Map // the results of adaptLibraries, by path
	loadedFiles             sync.Map // the paths that checkInsideProject has seen
	entryFile               string
	mainFile                string // the file for which require.main === module; "" if a platform loads the program as a library

	// Earlier builds of the program fill these in.
	missingModules  map[missingModule]bool
	computedModules map[string]computedModule // by the absolute path or the built-in name that the program may require
	computedImports []string                  // the built-in modules that it may pass to import()
	foundFiles      []string                  // files that the program can read although Options.Include lacks them
	foundBytes      int64
}

func (p *resolver) setup(b esbuild.PluginBuild) {
	var totalBytes atomic.Int64
	// Register these checks first, so that they also cover the files that later callbacks load.
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: "file"}, func(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
		if info, err := os.Stat(a.Path); err == nil && totalBytes.Add(info.Size()) > strict.MaxSourceBytes {
			totalBytes.Add(-info.Size()) // the smaller files that follow are not at fault
			return r, fmt.Errorf("the program exceeds %d MiB at %s, which has %d MiB: keep large data in a bucket", strict.MaxSourceBytes>>20, a.Path, info.Size()>>20)
		}
		return r, p.checkInsideProject(a.Path)
	})
	p.platform.setup(b, p.dir)
	setupEmbedded(b)
	p.deno.setup(b)
	setupNode(b)
	if !p.platform.HasWranglerConfig {
		preferNodePostgres(b)
	}
	p.setupMissingModules(b)
	p.setupComputedImports(b)
	p.setupNodeProject(b)
}

// loadScript loads a module whose text the bundler changes, and leaves all other files to esbuild.
func (p *resolver) loadScript(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
	if filepath.Ext(a.Path) == ".json" && (len(a.With) == 0 || a.With["type"] == "json") {
		return loadEncodedJSON(a.Path), nil
	}

	loader, ok := scriptLoaders[filepath.Ext(a.Path)]
	if !ok || len(a.With) > 0 {
		return r, nil
	}
	content, _ := os.ReadFile(a.Path) // esbuild reports the error
	text := p.adaptLibraries(a.Path, string(strict.NormalizeEncoding(content)), loader)
	if loader == esbuild.LoaderJS && p.allowsSloppyMode() {
		text = maskSloppySyntax(text)
	}
	if usesModuleLocation(text) {
		text = declareModuleLocation(text, p.guestPath(a.Path), a.Path == p.mainFile, loader, p.platform.Define)
	}
	if text == string(content) {
		return r, nil
	}
	return esbuild.OnLoadResult{Contents: &text, Loader: loader}, nil
}

// loadEncodedJSON decodes a file with a byte order mark, as PowerShell writes it, and leaves other files to esbuild.
func loadEncodedJSON(file string) esbuild.OnLoadResult {
	content, _ := os.ReadFile(file) // esbuild reports the error
	text := string(strict.NormalizeEncoding(content))
	if text == string(content) {
		return esbuild.OnLoadResult{}
	}
	return esbuild.OnLoadResult{Contents: &text, Loader: esbuild.LoaderJSON}
}

// adaptLibraries applies all hooks to a module. It remembers the result, because a program is built several times and a
// hook that matches parses the whole file.
func (p *resolver) adaptLibraries(file, text string, loader esbuild.Loader) string {
	if adapted, ok := p.adaptedFiles.Load(file); ok {
		return adapted.(string)
	}

	text = adaptUndici(file, followRequireAliases(text, loader))
	text = applyHooks(passwordHooks, file, replacePasswordAddon(file, text), loader, &p.hookMatches)
	if p.startupHooks {
		text = renewSeeds(file, applyHooks(libraryHooks, file, text, loader, &p.hookMatches), loader)
	}
	p.adaptedFiles.Store(file, text)
	return text
}

// allowsSloppyMode reports whether the project's platform has non-strict code. Wrangler and Deno make ES modules of all.
func (p *resolver) allowsSloppyMode() bool {
	return !p.platform.HasWranglerConfig && !p.deno.isDenoProject
}

// checkBundlerConfigs applies the limits on size and nesting to the files that esbuild reads by itself, from the entry
// point's directory up to the root. Other errors are left to esbuild.
func checkBundlerConfigs(dir, root string) error {
	for dir := range Ancestors(dir) {
		if !Contains(root, dir) {
			break
		}
		for _, name := range []string{"package.json", "tsconfig.json", "jsconfig.json"} {
			if err := strict.ReadJSONC(filepath.Join(dir, name), new(any)); errors.Is(err, strict.ErrTooLarge) || errors.Is(err, strict.ErrTooDeep) {
				return err
			}
		}
	}
	return nil
}

// checkInsideProject rejects a file that is outside the project. Every build calls it before it reads a file.
func (p *resolver) checkInsideProject(path string) error {
	p.loadedFiles.Store(path, nil)
	real, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the package disables this file for browsers
	}
	if err != nil {
		return err
	}
	if !Contains(p.root, real) {
		return fmt.Errorf("%s is outside of the project's folder %s: move it there, or make both part of one npm, pnpm or Deno workspace", real, p.root)
	}
	return nil
}
