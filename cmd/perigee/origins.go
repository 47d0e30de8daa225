package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/atomicfile"
	"github.com/perigee-edge/perigee/internal/project"
)

// A file without a manifest gives its function a name by itself, and others may have the same. So this machine keeps
// which file it has deployed under which name, and only that takes the function's place without being told to.

// nameless reports whether the function at a path has its name from its file.
func nameless(path string) bool {
	p, err := project.Load(path, project.Options{})
	return err == nil && p.Unnamed
}

func originsFile() (string, error) {
	h, err := home()
	return filepath.Join(h, "deployed.json"), err
}

// origins are files by cluster and name.
func origins() (map[string]string, error) {
	file, err := originsFile()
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

func originKey(cluster perigee.ClusterID, name string) string { return string(cluster) + "/" + name }

// checkOrigin refuses to replace a function that came from elsewhere.
func checkOrigin(cluster perigee.ClusterID, name, path string) error {
	known, err := origins()
	if err != nil {
		return err
	}
	abs, err := filepath.Abs(path)
	if err != nil || known[originKey(cluster, name)] == abs {
		return err
	}
	return fmt.Errorf("function %s already exists, and this machine did not deploy it from %s: replace it with --name "+
		"%s, or choose another name", name, path, name)
}

// noteOrigin keeps that a function came from a file.
func noteOrigin(cluster perigee.ClusterID, name, path string) error {
	known, err := origins()
	if err != nil {
		return err
	}
	if known[originKey(cluster, name)], err = filepath.Abs(path); err != nil {
		return err
	}
	b, err := json.MarshalIndent(known, "", "  ")
	if err != nil {
		return err
	}
	file, err := originsFile()
	if err == nil {
		err = os.MkdirAll(filepath.Dir(file), 0o700)
	}
	if err != nil {
		return err
	}
	return atomicfile.Write(file, append(b, '\n'))
}
