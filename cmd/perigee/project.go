package main

import (
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/project"
)

// projectDir returns the directory that a command's DIR or FILE argument is in.
func projectDir(path string) string {
	if project.IsSourceFile(path) {
		return filepath.Dir(path)
	}
	return path
}

// loadProject returns the manifest of the function at path. If regions is nil, any region name is accepted.
func loadProject(path string, regions *perigee.Regions) (*perigee.Manifest, error) {
	return loadProjectWithName(path, "", regions)
}

// loadProjectWithName is like loadProject, but renames the function unless name is empty.
func loadProjectWithName(path, name string, regions *perigee.Regions) (*perigee.Manifest, error) {
	p, err := project.Load(path, project.Options{Name: name, Regions: regions})
	if err != nil {
		return nil, err
	}
	return p.Manifest, nil
}
