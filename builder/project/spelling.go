package project

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

// checkSpelling finds the paths in perigee.toml that only a file system without letter case accepts. Linux would refuse
// the project, and the ignore rules would miss the files below such a path.
func (p *Project) checkSpelling(disk fs.FS, isWritten func(key string) bool) error {
	var errs []error
	check := func(key, name string) {
		if name == "" || !isWritten(key) {
			return
		}
		if onDisk := selection.DiskSpelling(disk, name); onDisk != name {
			errs = append(errs, fmt.Errorf("%s: %q is spelled %q on the disk, and Linux would not find it: correct the letter case in %s", key, name, onDisk, bundle.ManifestName))
		}
	}

	m := p.Manifest
	check("files", m.Files)
	check("source", m.Source)
	check("wasm", m.Wasm)
	if m.Container != nil {
		check("container.add", m.Container.Add)
	}
	for _, name := range slices.Sorted(maps.Keys(m.SQL)) {
		check("sql."+name+".migrations", m.SQL[name].Migrations)
	}
	for _, name := range m.Include {
		check("include", name)
	}
	return errors.Join(errs...)
}
