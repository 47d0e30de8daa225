package vfs

import "sync"

// Lease is a file system whose write access can be revoked. It is read-only after End.
type Lease struct {
	FS

	mu    sync.RWMutex // guards ended; read-locked during every write operation
	ended error
}

// NewLease wraps fsys in a Lease.
func NewLease(fsys FS) *Lease { return &Lease{FS: fsys} }

// End waits for writes in progress and makes all later writes fail with the given error.
func (l *Lease) End(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = why
}

func (l *Lease) step(f func() error) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.ended != nil {
		return l.ended
	}
	return f()
}

func (l *Lease) file(open func(string) (File, error), name string) (File, error) {
	var f File
	err := l.step(func() (err error) {
		f, err = open(name)
		return err
	})
	if err != nil {
		return nil, err
	}
	return leasedFile{f, l}, nil
}

// Create implements FS.
func (l *Lease) Create(name string) (File, error) { return l.file(l.FS.Create, name) }

// Append implements FS.
func (l *Lease) Append(name string) (File, error) { return l.file(l.FS.Append, name) }

// Rename implements FS.
func (l *Lease) Rename(oldname, newname string) error {
	return l.step(func() error { return l.FS.Rename(oldname, newname) })
}

// Remove implements FS.
func (l *Lease) Remove(name string) error { return l.step(func() error { return l.FS.Remove(name) }) }

// MkdirAll implements FS.
func (l *Lease) MkdirAll(dir string) error { return l.step(func() error { return l.FS.MkdirAll(dir) }) }

type leasedFile struct {
	File
	l *Lease
}

func (f leasedFile) Write(b []byte) (n int, err error) {
	err = f.l.step(func() (err error) {
		n, err = f.File.Write(b)
		return err
	})
	return n, err
}

func (f leasedFile) Truncate(size int64) error {
	return f.l.step(func() error { return f.File.Truncate(size) })
}

func (f leasedFile) Sync() error { return f.l.step(f.File.Sync) }
