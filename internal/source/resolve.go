package source

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"
)

// resolver finds the built-in modules and rejects files outside the project.
type resolver struct{ dir string }

func (p *resolver) setup(b esbuild.PluginBuild) {
	setupEmbedded(b)
	setupNode(b)
	b.OnLoad(esbuild.OnLoadOptions{Filter: `.*`, Namespace: "file"}, func(a esbuild.OnLoadArgs) (r esbuild.OnLoadResult, err error) {
		return r, p.inside(a.Path)
	})
}

// inside refuses a file that is not below the project's folder.
func (p *resolver) inside(path string) error {
	real, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a package does without it in browsers
	}
	if err != nil {
		return err
	}
	if rel, err := filepath.Rel(p.dir, real); err != nil || rel == ".." || strings.HasPrefix(rel, ".."+string(filepath.Separator)) {
		return fmt.Errorf("%s is outside of the project's folder %s, so it is not taken: move it there, or the project's perigee.toml up", real, p.dir)
	}
	return nil
}
