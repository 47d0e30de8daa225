// Package vfs abstracts the file system for a node's durable state: the record log, the bundle store and the identity
// files. The interface is small so that tests can simulate power loss, a full disk and I/O errors (see package
// simdisk).
//
// Every FS gives the same guarantees. File contents are durable only after Sync, directory entries are durable only
// after SyncDir, and Rename is atomic. Files and directories are accessible only to their owner. An FS starts no
// goroutines and is safe for concurrent use.
package vfs

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// FS is a file system. Its errors wrap the io/fs and syscall errors, like those of package os.
type FS interface {
	// Open opens a file for reading.
	Open(name string) (File, error)
	// Create creates or truncates a file and opens it for writing.
	Create(name string) (File, error)
	// Append opens an existing file for appending.
	Append(name string) (File, error)
	// Rename atomically renames oldname, replacing newname if it exists.
	Rename(oldname, newname string) error
	// Remove removes a file.
	Remove(name string) error
	// MkdirAll durably creates a directory and any missing parents.
	MkdirAll(dir string) error
	// ReadDir lists a directory, sorted by name.
	ReadDir(dir string) ([]fs.DirEntry, error)
	// Stat describes the named file without following symbolic links.
	Stat(name string) (fs.FileInfo, error)
	// SyncDir fsyncs a directory so that creations, renames and deletions in it survive a crash.
	SyncDir(dir string) error
	// Free returns the bytes available to this user on the file system containing dir.
	Free(dir string) (int64, error)
}

// File is a file that is open for either reading or writing, but not both.
type File interface {
	io.Reader
	io.ReaderAt
	io.Writer
	Stat() (fs.FileInfo, error)
	Sync() error
	Truncate(size int64) error
	Close() error
}

// SameFile reports whether a and b describe the same underlying file.
func SameFile(a, b fs.FileInfo) bool {
	return os.SameFile(a, b) || (a.Sys() != nil && a.Sys() == b.Sys())
}

// NotExist reports whether an error says that there is no such file.
func NotExist(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// ReadFile returns a whole file, of at most limit bytes.
func ReadFile(fsys FS, name string, limit int64) ([]byte, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var buf bytes.Buffer
	if info, err := f.Stat(); err == nil && info.Size() <= limit {
		buf.Grow(int(info.Size()) + bytes.MinRead) // avoids repeated copying of a large file
	}
	_, err = buf.ReadFrom(io.LimitReader(f, limit+1))
	b := buf.Bytes()
	switch {
	case err != nil:
		return nil, err
	case int64(len(b)) > limit:
		return nil, &fs.PathError{Op: "read", Path: name, Err: errTooLarge}
	}
	return b, nil
}

var errTooLarge = errors.New("file exceeds the size limit")

// Replace writes a file atomically and durably: a crash leaves either the old or the new content. It must not be called
// concurrently for the same name.
func Replace(fsys FS, name string, content []byte) error {
	temp := name + ".tmp"
	f, err := fsys.Create(temp)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = fsys.Rename(temp, name)
	}
	if err != nil {
		return errors.Join(err, removeIfExists(fsys, temp)) // free the space in case the disk is full
	}
	return fsys.SyncDir(filepath.Dir(name))
}

func removeIfExists(fsys FS, name string) error {
	if err := fsys.Remove(name); err != nil && !NotExist(err) {
		return err
	}
	return nil
}
