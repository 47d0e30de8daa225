package project

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee/builder/spintoml"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// placedFilesDir stands in the manifest for files that come from several places. Nodes only display it.
const placedFilesDir = "files"

// applySpinFiles declares the application's files, unless perigee.toml names others. [assets] makes them public.
func (p *Project) applySpinFiles() error {
	m, app := p.Manifest, p.spinApp
	switch {
	case m.Files != "":
		app.Mounts, app.PublicMounts = nil, nil
	case len(app.PublicMounts) > 0:
		m.Files, m.Assets.HTMLHandling = placedFilesDir, cmp.Or(m.Assets.HTMLHandling, defaultHTMLHandling)
	case len(app.Mounts) > 0 && !m.Assets.IsZero():
		return fmt.Errorf("[assets] in %s would publish the component's files: remove it, or name a public directory with files", bundle.ManifestName)
	case len(app.Mounts) > 0:
		m.Files = placedFilesDir
	}
	return nil
}

// packSpin packs a Spin application's component and its files.
func (p *Project) packSpin() (archive *bundle.Archive, _ error) {
	wasm, err := p.readSpinComponent()
	if err != nil {
		return nil, err
	}

	selector, placed := p.moduleSelector(wasm, false), map[string]selection.Entry{}
	for _, mount := range slices.Concat(p.spinApp.Mounts, p.spinApp.PublicMounts) {
		if err := p.placeSpinFiles(selector, mount, placed); err != nil {
			return nil, fmt.Errorf("%s: files: %q: %w", filepath.Join(p.Dir, spintoml.FileName), mount.Source, err)
		}
	}

	if p.staticDir != "" {
		archive, err = p.packBundle(p.Dir, p.Manifest, bundle.Contents{Wasm: wasm, Selector: selector})
	} else {
		archive, err = bundle.PackContents(p.Dir, p.Manifest, bundle.Contents{Wasm: wasm, Placed: placed})
		if err == nil && !p.Manifest.Assets.IsZero() {
			err = p.checkSiteRules(archive)
		}
	}
	if err != nil {
		return nil, err
	}
	archive.Notes = slices.Concat(p.warnings, archive.Notes)
	return archive, nil
}

func (p *Project) readSpinComponent() ([]byte, error) {
	file := p.spinApp.Source
	wasm, err := p.readBuiltFile(file)
	if err == nil && !bytes.HasPrefix(wasm, []byte(componentPreamble)) {
		return nil, fmt.Errorf("%s is not a WebAssembly component: build it with a current Spin SDK (in Rust, for the target wasm32-wasip2)", file)
	}
	return wasm, err
}

// placeSpinFiles adds the files of a mount to placed, by their paths in the guest.
func (p *Project) placeSpinFiles(selector selection.Selector, mount spintoml.Mount, placed map[string]selection.Entry) error {
	source := path.Clean(mount.Source)
	if !filepath.IsLocal(source) {
		return errors.New("the path is outside the application's directory: copy the files into it")
	}

	top, isPattern := source, mount.Destination == "" && !exists(p.Dir, source) && strings.ContainsAny(source, "*?[")
	if isPattern {
		top, _ = doublestar.SplitPattern(source)
	}
	entries, err := listPath(selector, top)
	if err != nil && !(isPattern && errors.Is(err, fs.ErrNotExist)) {
		return err
	}

	entries = slices.DeleteFunc(entries, func(e selection.Entry) bool {
		return (isPattern && !doublestar.MatchUnvalidated(source, e.Name)) || isExcluded(mount, e.Name)
	})
	p.warnings = append(p.warnings, selector.Warnings(entries)...)
	if len(entries) == 0 {
		p.warn("%s: files: %q matches no file", spintoml.FileName, mount.Source)
	}

	for _, e := range entries {
		if e.Reason != "" {
			continue
		}
		below, _ := filepath.Rel(top, e.Name) // cannot fail: List stays below top
		name := path.Join("/", mount.Prefix, cmp.Or(mount.Destination, top), filepath.ToSlash(below))[1:]
		if name == "" || strings.HasPrefix(name, "tmp/") {
			return fmt.Errorf("%s cannot be placed at /%s: choose a destination that is a path outside /tmp", e.Name, name)
		}
		placed[name] = e
	}
	return nil
}

// listPath is selector.List for a path that may be a single file.
func listPath(selector selection.Selector, name string) ([]selection.Entry, error) {
	if !exists(selector.Dir, name) || isDir(selector.Dir, name) {
		return selector.List(name)
	}

	selector.Rules += "\n*/" // the directories beside the file may be large
	entries, err := selector.List(path.Dir(name))
	return slices.DeleteFunc(entries, func(e selection.Entry) bool { return e.Name != name }), err
}

// isExcluded reports whether exclude_files matches a file or one of its directories.
func isExcluded(mount spintoml.Mount, name string) bool {
	return slices.ContainsFunc(mount.Exclude, func(pattern string) bool {
		return doublestar.MatchUnvalidated(path.Clean(pattern), name) || doublestar.MatchUnvalidated(path.Join(pattern, "**", "*"), name)
	})
}
