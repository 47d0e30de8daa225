package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

// OS is the real file system.
type OS struct{}

// Open implements FS.
func (OS) Open(name string) (File, error) { return asFile(osfile.OpenFile(name, os.O_RDONLY, 0)) }

// Create implements FS.
func (OS) Create(name string) (File, error) {
	return asFile(osfile.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600))
}

// Append implements FS.
func (OS) Append(name string) (File, error) {
	return asFile(osfile.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0o600))
}

// asFile converts an *os.File to a File. On error it returns a nil interface, not a typed nil pointer.
func asFile(f *os.File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	if runtime.GOOS == "windows" {
		return windowsFile{f}, nil
	}
	return f, nil
}

// windowsFile can be truncated although it is open only for appending.
type windowsFile struct{ *os.File }

func (f windowsFile) Truncate(size int64) error { return os.Truncate(f.Name(), size) }

// Rename implements FS.
func (OS) Rename(oldname, newname string) error { return osfile.Rename(oldname, newname) }

// Remove implements FS.
func (OS) Remove(name string) error { return osfile.Remove(name) }

// MkdirAll implements FS.
func (o OS) MkdirAll(dir string) error {
	if info, err := os.Stat(dir); err == nil && info.IsDir() {
		return nil
	}
	parent := filepath.Dir(dir)
	if parent != dir {
		if err := o.MkdirAll(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return o.SyncDir(parent)
}

// ReadDir implements FS.
func (OS) ReadDir(dir string) ([]fs.DirEntry, error) { return os.ReadDir(dir) }

// Stat implements FS.
func (OS) Stat(name string) (fs.FileInfo, error) { return os.Lstat(name) }

// SyncDir implements FS.
func (OS) SyncDir(dir string) error { return osfile.SyncDir(dir) }

// Free implements FS.
func (OS) Free(dir string) (int64, error) { return freeBytes(dir) }
