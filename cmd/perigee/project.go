package main

import (
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/project"
)

// projectDir returns the directory that a command's DIR or FILE argument is in.
func projectDir(path string) string {
	if project.IsSourceFile(path) {
		return filepath.Dir(path)
	}
	return path
}

// loadProject returns the manifest of the function at path.
func loadProject(path string, o project.Options) (*perigee.Manifest, error) {
	p, err := project.Load(path, o)
	if err != nil {
		return nil, err
	}
	return p.Manifest, nil
}
