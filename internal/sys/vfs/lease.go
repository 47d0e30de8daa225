package vfs

import "sync"

// Lease is a file system whose write access can be revoked. It is read-only after Revoke.
type Lease struct {
	FS

	mu         sync.RWMutex // guards revokedErr; read-locked during every write operation
	revokedErr error
}

// NewLease wraps fsys in a Lease.
func NewLease(fsys FS) *Lease { return &Lease{FS: fsys} }

// Revoke waits for writes in progress and makes all later writes fail with the given error.
func (l *Lease) Revoke(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.revokedErr = why
}

func (l *Lease) guardWrite(f func() error) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.revokedErr != nil {
		return l.revokedErr
	}
	return f()
}

func (l *Lease) openForWrite(open func(string) (File, error), name string) (File, error) {
	var f File
	err := l.guardWrite(func() (err error) {
		f, err = open(name)
		return err
	})
	if err != nil {
		return nil, err
	}
	return leasedFile{f, l}, nil
}

// Create implements FS.
func (l *Lease) Create(name string) (File, error) { return l.openForWrite(l.FS.Create, name) }

// Append implements FS.
func (l *Lease) Append(name string) (File, error) { return l.openForWrite(l.FS.Append, name) }

// Rename implements FS.
func (l *Lease) Rename(oldname, newname string) error {
	return l.guardWrite(func() error { return l.FS.Rename(oldname, newname) })
}

// Remove implements FS.
func (l *Lease) Remove(name string) error {
	return l.guardWrite(func() error { return l.FS.Remove(name) })
}

// MkdirAll implements FS.
func (l *Lease) MkdirAll(dir string) error {
	return l.guardWrite(func() error { return l.FS.MkdirAll(dir) })
}

type leasedFile struct {
	File
	l *Lease
}

func (f leasedFile) Write(b []byte) (n int, err error) {
	err = f.l.guardWrite(func() (err error) {
		n, err = f.File.Write(b)
		return err
	})
	return n, err
}

func (f leasedFile) Truncate(size int64) error {
	return f.l.guardWrite(func() error { return f.File.Truncate(size) })
}

func (f leasedFile) Sync() error { return f.l.guardWrite(f.File.Sync) }
