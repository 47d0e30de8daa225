package main

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
)

// loadProject returns the manifest of the function at path.
func loadProject(path string, o project.Options) (*perigee.Manifest, error) {
	p, err := project.Load(path, o)
	if err != nil {
		return nil, err
	}
	return p.Manifest, nil
}
