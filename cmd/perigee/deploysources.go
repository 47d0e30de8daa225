package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// A source file without a manifest gets its function name from its file name, which may collide with another function.
// The CLI therefore records which file it deployed under each name. Any other file needs --name to replace the
// function.

// isNamedAfterFile reports whether the function at path derives its name from the file name.
func isNamedAfterFile(path string) bool {
	p, err := project.Load(path, project.Options{})
	return err == nil && p.Unnamed
}

func deploySourcesFile() (string, error) {
	h, err := configHomeDir()
	return filepath.Join(h, "deployed.json"), err
}

// loadDeploySources returns the deployed source paths, keyed by cluster and function name.
func loadDeploySources() (map[string]string, error) {
	file, err := deploySourcesFile()
	if err != nil {
		return nil, err
	}
	known := map[string]string{}
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return known, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &known)
	}
	return known, err
}

func deploySourceKey(cluster perigee.ClusterID, name string) string {
	return string(cluster) + "/" + name
}

// checkDeploySource returns an error unless this machine deployed the function from path.
func checkDeploySource(cluster perigee.ClusterID, name, path string) error {
	if usesCredential() { // a CI job starts on a new machine each time
		return nil
	}
	known, err := loadDeploySources()
	if err != nil {
		return err
	}
	abs, err := filepath.Abs(path)
	if err != nil || known[deploySourceKey(cluster, name)] == abs {
		return err
	}
	return fmt.Errorf("function %s already exists, and this machine did not deploy it from %s: replace it with --name "+
		"%s, or choose another name", name, path, name)
}

// recordDeploySource records the path that a function was deployed from.
func recordDeploySource(cluster perigee.ClusterID, name, path string) error {
	if usesCredential() {
		return nil
	}
	known, err := loadDeploySources()
	if err != nil {
		return err
	}
	if known[deploySourceKey(cluster, name)], err = filepath.Abs(path); err != nil {
		return err
	}
	b, err := json.MarshalIndent(known, "", "  ")
	if err != nil {
		return err
	}
	file, err := deploySourcesFile()
	if err == nil {
		err = os.MkdirAll(filepath.Dir(file), 0o700)
	}
	if err != nil {
		return err
	}
	return osfile.WriteAtomic(file, append(b, '\n'))
}
