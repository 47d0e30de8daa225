package project

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/internal/bundle"
)

// packComponent packs the component of a Cargo or wash project.
func (p *Project) packComponent(ctx context.Context) (*bundle.Archive, error) {
	m, file := p.Manifest, p.washComponent
	if p.cargoArtifact != "" {
		dir, err := p.cargoTargetDir(ctx)
		if err != nil {
			return nil, err
		}
		file = filepath.Join(dir, p.cargoArtifact)
	}
	wasm, err := p.readBuiltFile(file)
	if err != nil {
		return nil, err
	}

	if len(m.SQL) == 0 && importsAny(wasm, "spin:sqlite/sqlite", "fermyon:spin/sqlite") {
		p.warn("the component uses SQLite, but the function has no database: add [sql.default] to %s", bundle.ManifestName)
	}
	if len(m.State) == 0 && importsAny(wasm, "wasi:keyvalue/store", "spin:key-value/key-value", "fermyon:spin/key-value") {
		p.warn("the component uses a key-value store, but the function has no bucket: add [state.default] to %s", bundle.ManifestName)
	}

	archive, err := p.packBundle(p.Dir, m, bundle.Contents{Wasm: wasm, Selector: p.moduleSelector(wasm, false)})
	if err != nil {
		return nil, err
	}
	archive.Notes = slices.Concat(p.warnings, archive.Notes)
	return archive, nil
}

// readBuiltFile reads a component, which in a Cargo workspace is outside the project's directory.
func (p *Project) readBuiltFile(file string) ([]byte, error) {
	if !filepath.IsAbs(file) {
		file = filepath.Join(p.realDir, file)
	}

	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() {
		return nil, fmt.Errorf("there is no file %s: build the component first, or correct its path", file)
	}
	if info.Size() > int64(bundle.MaxWasm) {
		return nil, fmt.Errorf("%s has %d bytes: the limit is %s; build without debug information", file, info.Size(), bundle.MaxWasm)
	}
	return os.ReadFile(file)
}

// importsAny reports whether a component names one of the interfaces. That is exact enough for a warning.
func importsAny(wasm []byte, interfaces ...string) bool {
	return slices.ContainsFunc(interfaces, func(name string) bool { return bytes.Contains(wasm, []byte(name+"@")) })
}
