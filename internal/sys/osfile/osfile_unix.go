//go:build unix

package osfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// OpenFile is like os.OpenFile, for a file that may be renamed or deleted while it is open.
func OpenFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}

// Rename is os.Rename.
func Rename(from, to string) error { return os.Rename(from, to) }

// Remove is os.Remove.
func Remove(name string) error { return os.Remove(name) }

// RemoveAll is os.RemoveAll.
func RemoveAll(name string) error { return os.RemoveAll(name) }

// LinkDir creates a link to a directory.
func LinkDir(target, link string) error { return os.Symlink(target, link) }

// Sync flushes a file or a directory to the disk.
func Sync(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Owner returns the user and the group of a file.
func Owner(info fs.FileInfo) (uid, gid int, known bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return int(st.Uid), int(st.Gid), true
}

// MakePrivate lets only the current user open a file that was created with mode 0600, which is all that Unix needs.
func MakePrivate(string) error { return nil }

// CheckPrivate returns an error with the remedy if other users may open a file.
func CheckPrivate(name string, info fs.FileInfo) error {
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return fmt.Errorf("the file is accessible to other users (mode %04o): run: chmod 600 %s", mode, name)
	}
	return nil
}

// ConfigDir returns the directory for the user's settings and keys on this machine.
func ConfigDir() (string, error) { return os.UserConfigDir() }

func systemSharedDirs() []string { return []string{"/tmp"} }
