package source

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// resolver finds the built-in modules and rejects files outside the project.
type resolver struct {
	dir                     string // the directory that paths in the bundle are relative to
	root                    string // no file outside this directory is bundled
	platform                *Platform
	deno                    *denoResolver
	preferNodePackageBuilds bool     // whether packages resolve to their builds for Node.js
	includedFiles           []string // the files of Options.Include
	startupHooks            bool     // whether known libraries get their startup code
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
	if p.startupHooks {
		setupLibraryHooks(b)
		setupSeedRenewal(b)
	}
	p.setupNodeProject(b)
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

// checkInsideProject rejects a file that is outside the project.
func (p *resolver) checkInsideProject(path string) error {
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
