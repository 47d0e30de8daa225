package project

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/cluster/selection"
)

// checkSpelling finds the paths in perigee.toml that only a file system without letter case accepts. Linux would refuse
// the project, and the ignore rules would miss the files below such a path.
func (p *Project) checkSpelling(disk fs.FS, isWritten func(key string) bool) error {
	var errs []error
	spell := func(key, name string) string {
		if name == "" || !isWritten(key) {
			return name
		}

		onDisk := selection.DiskSpelling(disk, name)
		if onDisk == name {
			return name
		}

		problem := fmt.Sprintf("%s: %q is spelled %q on the disk, and Linux would not find it: correct the letter case in %s", key, name, onDisk, bundle.ManifestName)
		if defaults.LetterCase.AppliesTo(p.Manifest) {
			errs = append(errs, errors.New(problem))
		}
		p.misspellings = append(p.misspellings, problem)
		return onDisk
	}

	m := p.Manifest
	if files := spell("files", m.Files); files != m.Files {
		m.Files, p.staticDir = files, files
	}
	if entry := spell("source", m.Source); entry != m.Source {
		m.Source, m.Wasm, p.entryFile = entry, entry, entry
	}
	m.Wasm = spell("wasm", m.Wasm)
	if m.Container != nil {
		m.Container.Add = spell("container.add", m.Container.Add)
	}

	for _, name := range slices.Sorted(maps.Keys(m.SQL)) {
		database := m.SQL[name]
		database.Migrations = spell("sql."+name+".migrations", database.Migrations)
		m.SQL[name] = database
	}
	for i, name := range m.Include {
		// JavaScript opens an included file by the manifest's spelling.
		if onDisk := spell("include", name); !source.IsJavaScript(m.Source) {
			m.Include[i] = onDisk
		}
	}
	return errors.Join(errs...)
}
