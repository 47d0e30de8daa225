package osfile

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// SaveMap replaces a file with m as JSON, without syncing. It removes the file if m is empty.
func SaveMap[V any](name string, m map[string]V) error {
	if len(m) == 0 {
		return ignoreMissing(os.Remove(name))
	}
	return WriteAtomicFunc(name, func(f *os.File) error { return json.NewEncoder(f).Encode(m) })
}

// LoadMap reads the file of SaveMap, and removes its temporary files. A missing file is an empty map.
func LoadMap[V any](name string) (map[string]V, error) {
	dir := filepath.Dir(name)
	entries, _ := os.ReadDir(dir) // reading the file reports the same problem
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), TempPrefix+filepath.Base(name)) {
			_ = os.Remove(filepath.Join(dir, e.Name())) // the next call tries again
		}
	}
	content, err := os.ReadFile(name)
	if err != nil {
		return nil, ignoreMissing(err)
	}
	var m map[string]V
	if err := json.Unmarshal(content, &m); err != nil {
		return nil, err
	}
	return m, nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
