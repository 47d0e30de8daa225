// Package pagesql runs a real SQLite connection on a replicated file, for tests of the layers below SQL. Like the SQLite
// inside a guest, it keeps its connection and its caches whatever happens to the file.
package pagesql

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/ext/fts5"
	"github.com/ncruces/go-sqlite3/vfs"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// File is the interface of pagefile.File.
type File interface {
	Begin(write bool) (pages uint32, err error)
	Reserve() error
	Pages() uint32
	Read(number uint32, page []byte) error
	Write(number uint32, page []byte) error
	Truncate(pages uint32) error
	Commit() error
	End() error
}

// Direct adapts a pagedb.File. Its caller is responsible for Wait.
type Direct struct{ *pagedb.File }

// Begin implements File.
func (d Direct) Begin(write bool) (uint32, error) {
	err := d.File.Begin(context.Background(), write)
	return d.Pages(), err
}

// Read implements File.
func (d Direct) Read(number uint32, page []byte) error { return d.ReadPage(number, page) }

// Write implements File.
func (d Direct) Write(number uint32, page []byte) error { return d.WritePage(number, page) }

// End implements File.
func (d Direct) End() error { d.File.End(); return nil }

// Conn is a connection. Its File may be replaced between transactions.
type Conn struct {
	File File

	sqlite   *sqlite3.Conn
	locked   bool
	explicit bool  // a transaction is open, so the write lock is taken at once
	cause    error // the first error of the file in this call
}

var opening sync.Map // by name: the *Conn that is being opened

func init() { vfs.Register("pagesql", pagesVFS{}) }

// Open returns a connection.
func Open(f File) (c *Conn, err error) {
	c, name := &Conn{}, rand.Text()
	defer func(c *Conn) { c.File = f }(c) // registering FTS5 reads the schema, for which an empty file will do
	opening.Store(name, c)
	defer opening.Delete(name)
	if c.sqlite, err = sqlite3.Open("file:" + name + "?vfs=pagesql"); err != nil {
		return nil, err
	}
	return c, errors.Join(fts5.Register(c.sqlite), c.sqlite.BusyHandler(func(_ context.Context, n int) bool { return n == 0 }))
}

// Close closes the connection.
func (c *Conn) Close() error { return c.sqlite.Close() }

// InTransaction reports whether a BEGIN has not been ended.
func (c *Conn) InTransaction() bool { return !c.sqlite.GetAutocommit() }

// Run executes statements, and returns the values of their rows separated by spaces. It prefers the file's error to SQLite's.
func (c *Conn) Run(sql string) (string, error) {
	var values []string
	for sql = strings.TrimSpace(sql); sql != ""; sql = strings.TrimSpace(sql) {
		c.cause, c.explicit = nil, c.InTransaction()
		s, tail, err := c.sqlite.Prepare(sql)
		if err == nil {
			for s.Step() {
				for i := range s.ColumnCount() {
					values = append(values, s.ColumnText(i))
				}
			}
			err = cmp.Or(s.Err(), s.Close())
		}
		sql = tail
		if err != nil && c.cause != nil {
			return "", fmt.Errorf("%w (%v)", c.cause, err)
		} else if err != nil {
			return "", err
		} else if c.cause != nil && !errors.Is(c.cause, pagedb.ErrBusy) { // SQLite ignores the result of End
			return "", c.cause
		}
	}
	return strings.Join(values, " "), nil
}

func (c *Conn) note(err error) error {
	if err != nil && (c.cause == nil || errors.Is(c.cause, pagedb.ErrBusy)) {
		c.cause = err
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, pagedb.ErrBusy):
		return sqlite3.BUSY
	case errors.Is(err, pagedb.ErrFull):
		return sqlite3.FULL
	}
	return sqlite3.IOERR
}

type pagesVFS struct{}

func (pagesVFS) Open(name string, flags vfs.OpenFlag) (vfs.File, vfs.OpenFlag, error) {
	if c, ok := opening.Load(name); ok && flags&vfs.OPEN_MAIN_DB != 0 {
		return mainFile{c: c.(*Conn)}, flags, nil
	}
	return &scratchFile{}, flags, nil
}
func (pagesVFS) Delete(string, bool) error                   { return nil }
func (pagesVFS) Access(string, vfs.AccessFlag) (bool, error) { return false, nil }
func (pagesVFS) FullPathname(name string) (string, error)    { return name, nil }

type plainFile struct{}

func (plainFile) Close() error                     { return nil }
func (plainFile) Sync(vfs.SyncFlag) error          { return nil }
func (plainFile) Lock(vfs.LockLevel) error         { return nil }
func (plainFile) Unlock(vfs.LockLevel) error       { return nil }
func (plainFile) CheckReservedLock() (bool, error) { return false, nil }
func (plainFile) SectorSize() int                  { return 512 }
func (plainFile) DeviceCharacteristics() vfs.DeviceCharacteristic {
	return vfs.IOCAP_POWERSAFE_OVERWRITE | vfs.IOCAP_SAFE_APPEND | vfs.IOCAP_SEQUENTIAL
}

type mainFile struct {
	plainFile
	c *Conn
}

func (m mainFile) Lock(level vfs.LockLevel) error {
	if m.c.File == nil {
		return nil
	}
	if level != vfs.LOCK_SHARED {
		return m.c.note(m.c.File.Reserve())
	}
	_, err := m.c.File.Begin(m.c.explicit)
	m.c.locked = err == nil
	return m.c.note(err)
}

func (m mainFile) Unlock(level vfs.LockLevel) error {
	if level == vfs.LOCK_NONE && m.c.locked {
		m.c.locked = false
		_ = m.c.note(m.c.File.End()) // Run reports it
	}
	return nil
}

func (m mainFile) ReadAt(p []byte, offset int64) (int, error) {
	number := uint32(offset / pagedb.PageSize)
	if !m.c.locked || number >= m.c.File.Pages() { // SQLite peeks at the header without a lock when it opens a file
		return 0, io.EOF
	}
	page := make([]byte, pagedb.PageSize)
	if err := m.c.File.Read(number, page); err != nil {
		return 0, m.c.note(err)
	}
	return copy(p, page[offset%pagedb.PageSize:]), nil
}

func (m mainFile) WriteAt(p []byte, offset int64) (int, error) {
	return len(p), m.c.note(m.c.File.Write(uint32(offset/pagedb.PageSize), p))
}

func (m mainFile) Truncate(size int64) error {
	return m.c.note(m.c.File.Truncate(uint32(size / pagedb.PageSize)))
}

func (m mainFile) Size() (int64, error) {
	if !m.c.locked {
		return 0, nil
	}
	return int64(m.c.File.Pages()) * pagedb.PageSize, nil
}

func (m mainFile) CommitPhaseTwo() error { return m.c.note(m.c.File.Commit()) }

// scratchFile is a journal or a temporary table.
type scratchFile struct {
	plainFile
	data []byte
}

func (s *scratchFile) ReadAt(p []byte, offset int64) (int, error) {
	if n := copy(p, s.data[min(offset, int64(len(s.data))):]); n < len(p) {
		return n, io.EOF
	}
	return len(p), nil
}

func (s *scratchFile) WriteAt(p []byte, offset int64) (int, error) {
	s.data = append(s.data, make([]byte, max(0, int(offset)+len(p)-len(s.data)))...)
	return copy(s.data[offset:], p), nil
}

func (s *scratchFile) Truncate(size int64) error {
	s.data = s.data[:min(size, int64(len(s.data)))]
	return nil
}
func (s *scratchFile) Size() (int64, error) { return int64(len(s.data)), nil }
