// Package osfile has the operations on files that package os lacks, or that differ between Unix and Windows: atomic writes,
// locks, private files and scratch space.
//
// Perigee renames and deletes files that are still open, which Windows allows only if they were opened with this package.
package osfile

import (
	"cmp"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
)

// CreateTemp is like os.CreateTemp, for a file that is deleted while it is open.
func CreateTemp(dir, prefix string) (*os.File, error) {
	name := filepath.Join(cmp.Or(dir, os.TempDir()), prefix+rand.Text())
	return OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

// IsSharedDir reports whether a directory usually holds unrelated files, as the user's desktop does. Its path must be
// absolute and free of links.
func IsSharedDir(dir string) bool {
	home, _ := os.UserHomeDir() // without it, the relative paths below match nothing
	shared := []string{os.TempDir(), home, filepath.Join(home, "Desktop"), filepath.Join(home, "Documents"), filepath.Join(home, "Downloads")}
	return dir == filepath.Dir(dir) || slices.ContainsFunc(append(shared, systemSharedDirs()...), func(candidate string) bool {
		real, err := filepath.EvalSymlinks(candidate)
		return err == nil && real == dir
	})
}
