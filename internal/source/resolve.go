package source

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// resolver finds the built-in modules and rejects files outside the project.
type resolver struct {
	dir                     string // the directory that paths in the bundle are relative to
	root                    string // no file outside this directory is bundled
	platform                *Platform
	deno                    *denoResolver
	preferNodePackageBuilds bool     // whether packages resolve to their builds for Node.js
	includedFiles           []string // the files of Options.Include
}

func (p *resolver) setup(b esbuild.PluginBuild) {
	// Register this check first, so that it also covers the files that later callbacks load.
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: "file"}, func(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
		return r, p.checkInsideProject(a.Path)
	})
	p.platform.setup(b, p.dir)
	setupEmbedded(b)
	p.deno.setup(b)
	setupNode(b)
	if !p.platform.HasWranglerConfig {
		preferNodePostgres(b)
	}
	setupLibraryHooks(b)
	p.setupNodeProject(b)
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
