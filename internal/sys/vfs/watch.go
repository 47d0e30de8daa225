package vfs

import (
	"errors"
	"syscall"
)

// IsDiskFull reports whether err indicates a full disk or an exceeded quota.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// WatchDiskFull wraps fsys and calls full synchronously whenever an operation fails because the disk is full (see IsDiskFull).
func WatchDiskFull(fsys FS, full func(error)) FS { return diskFullWatcher{fsys, full} }

type diskFullWatcher struct {
	FS
	onFull func(error)
}

func (w diskFullWatcher) reportIfFull(err error) error {
	if IsDiskFull(err) {
		w.onFull(err)
	}
	return err
}

func (w diskFullWatcher) wrapFile(f File, err error) (File, error) {
	if w.reportIfFull(err) != nil {
		return nil, err
	}
	return watchedFile{f, w}, nil
}

func (w diskFullWatcher) Create(name string) (File, error) { return w.wrapFile(w.FS.Create(name)) }
func (w diskFullWatcher) Append(name string) (File, error) { return w.wrapFile(w.FS.Append(name)) }
func (w diskFullWatcher) Rename(oldname, newname string) error {
	return w.reportIfFull(w.FS.Rename(oldname, newname))
}
func (w diskFullWatcher) MkdirAll(dir string) error { return w.reportIfFull(w.FS.MkdirAll(dir)) }
func (w diskFullWatcher) SyncDir(dir string) error  { return w.reportIfFull(w.FS.SyncDir(dir)) }

type watchedFile struct {
	File
	w diskFullWatcher
}

func (f watchedFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	return n, f.w.reportIfFull(err)
}

func (f watchedFile) Sync() error  { return f.w.reportIfFull(f.File.Sync()) }
func (f watchedFile) Close() error { return f.w.reportIfFull(f.File.Close()) }
