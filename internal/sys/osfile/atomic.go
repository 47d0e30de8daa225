package osfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// This file writes files atomically by renaming a temporary file in the same directory. Readers see either the
// old or the new content, even after a crash. Goroutines and processes may write the same file concurrently, and the
// last writer wins. Files have mode 0600.
//
// Use package vfs instead for state that is tested on simulated disks. google/renameio does not fit because it syncs
// every file but never the directory, and its temporary files are not recognizable by name.

// TempPrefix precedes the target's name in temporary file names. A killed process leaves these files behind, and the
// directory's owner must remove them.
const TempPrefix = ".tmp-"

// WriteAtomic atomically replaces a file without syncing. The result survives a process crash, but survives a power failure
// only once the OS has flushed its cache.
func WriteAtomic(name string, content []byte) error {
	return WriteAtomicFunc(name, func(f *os.File) error {
		_, err := f.Write(content)
		return err
	})
}

// WriteAtomicFunc is like WriteAtomic but calls write to produce the content. If write fails, the file is left unchanged.
func WriteAtomicFunc(name string, write func(*os.File) error) error {
	return writeAndRename(name, write, Rename)
}

// WriteSync atomically replaces a file and syncs it, so that the result survives a power failure.
func WriteSync(name string, content []byte) error {
	return writeAndRenameSync(name, content, Rename)
}

// CreateSync durably creates a new file. If the name exists, it is left unchanged and the error wraps fs.ErrExist.
func CreateSync(name string, content []byte) error {
	return writeAndRenameSync(name, content, func(temp, name string) error { return renameNoReplace(os.Link, temp, name) })
}

// SyncDir fsyncs a directory so that creations, renames and deletions in it survive a crash.
func SyncDir(dir string) error { return Sync(dir) }

func writeAndRenameSync(name string, content []byte, rename func(temp, name string) error) error {
	write := func(f *os.File) error {
		if err := MakePrivate(f.Name()); err != nil { // keys are written this way
			return err
		}
		if _, err := f.Write(content); err != nil {
			return err
		}
		return f.Sync()
	}
	if err := writeAndRename(name, write, rename); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(name))
}

func writeAndRename(name string, write func(*os.File) error, rename func(temp, name string) error) error {
	f, err := os.CreateTemp(filepath.Dir(name), TempPrefix+filepath.Base(name)+"-*")
	if err != nil {
		return err
	}
	if err = errors.Join(write(f), f.Close()); err == nil {
		err = rename(f.Name(), name)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // free the space in case the disk is full
	}
	return err
}

// renameNoReplace moves temp to name unless name exists. It uses a hard link to do so atomically. On file systems
// without hard links, there is a race between the check and the rename.
func renameNoReplace(link func(from, to string) error, temp, name string) error {
	err := link(temp, name)
	if err == nil {
		return Remove(temp)
	}
	if errors.Is(err, fs.ErrExist) {
		return err
	}
	if _, err := os.Lstat(name); err == nil {
		return fs.ErrExist
	}
	return Rename(temp, name)
}
