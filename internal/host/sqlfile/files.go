package sqlfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"strings"
	"syscall"
	"time"
)

const (
	root          = ".sql/"
	lockSuffix    = ".lock"
	journalSuffix = "-journal"

	// maxConnections limits the connections that one request can keep open.
	maxConnections = 256

	// pageCountOffset is the position of the number of pages in a database's header.
	pageCountOffset = 28

	// journalHeaderBytes is the length of the zeros with which SQLite commits if it keeps the journal file.
	journalHeaderBytes = 28
)

// connection is the state of one SQLite connection in the current request.
type connection struct {
	database string
	file     File
	locked   bool     // a transaction has begun
	writer   bool     // it holds the write lock
	journal  *journal // nil if the file does not exist
	pages    uint32   // the number of pages according to the header, if the transaction has written that; else 0
}

// Has reports whether the other methods apply to a path.
func (f *FS) Has(name string) bool {
	return f != nil && (strings.HasPrefix(name, root) || f.Declares(name))
}

// split divides a path into that of its connection and a suffix. The first result is empty for any other path.
func split(name string) (base, suffix string) {
	rest, ok := strings.CutPrefix(name, root)
	_, id, _ := strings.Cut(rest, "/")
	suffix = strings.TrimLeft(id, "0123456789")
	if !ok || suffix == id {
		return "", ""
	}
	return strings.TrimSuffix(name, suffix), suffix
}

// locked returns the connection of a path if it is inside a transaction, and the path's suffix.
func (f *FS) locked(name string) (*connection, string) {
	base, suffix := split(name)
	if c := f.open[base]; c != nil && c.locked {
		return c, suffix
	}
	return nil, suffix
}

// Size returns the size of a file. Outside a transaction, the file of a connection is empty.
func (f *FS) Size(name string) (int64, error) {
	if f.Declares(name) {
		return f.declaredSize(name)
	}
	base, _ := split(name)
	switch c, suffix := f.locked(name); {
	case base != "" && suffix == "" && c == nil:
		return 0, nil
	case c != nil && suffix == "":
		return int64(c.file.Pages()) * PageSize, nil
	case c != nil && suffix == journalSuffix && c.journal != nil:
		return c.journal.size, nil
	}
	return 0, fs.ErrNotExist
}

// Open checks that a file can be opened, and creates a journal.
func (f *FS) Open(name string, create bool) error {
	if f.Declares(name) {
		return f.refuse(Refused, syscall.EPERM, "/%s is a replicated database, so it cannot be opened as a file or attached: "+
			"use sqlite3.connect, and Connection.backup for a copy", name)
	}
	c, suffix := f.locked(name)
	if _, err := f.Size(name); err == nil || !create || c == nil {
		return err
	}
	if suffix != journalSuffix { // With a super-journal, SQLite would ignore a failed commit.
		return f.refuse(Refused, syscall.EPERM, "a transaction cannot change both database %s and an attached file: commit them separately", c.database)
	}
	if f.warmingUp {
		return f.refuse(ReadOnly, syscall.EPERM, `a warm-up request cannot write to database %s: choose another path for "warm"`, c.database)
	}
	if !c.writer {
		if err := f.await(c.file.Reserve); err != nil {
			return f.failed(c.database, err, syscall.EPERM)
		}
	}
	c.writer, c.journal = true, &journal{}
	return nil
}

// Mkdir begins a transaction. It fails with EPERM, because SQLite would repeat it after EEXIST and roll back after EIO.
func (f *FS) Mkdir(name string) error {
	base, suffix := split(name)
	if suffix != lockSuffix {
		return syscall.EPERM
	}
	f.lastError = nil // it belongs to an earlier call
	c := f.open[base]
	if c == nil {
		c = &connection{database: path.Base(path.Dir(base))}
		var err error
		if c.file, err = f.openFile(c.database); err != nil {
			return f.failed(c.database, err, syscall.EPERM)
		}
		if !f.makeRoom() {
			return f.refuse(Refused, syscall.EPERM, "more than %d database transactions are open: close some connections", maxConnections)
		}
		f.open[base] = c
	}
	if c.locked {
		return syscall.EEXIST
	}
	write := f.intent != Read && !f.warmingUp
	for _, other := range f.open {
		if write && other.writer && other.database == c.database {
			if write = false; f.intent == Write { // The other connection cannot commit while this one waits.
				return f.refuse(Busy, syscall.EPERM, "database is locked by another connection of this request: commit its transaction first")
			}
		}
	}
	for deadline := time.Now().Add(f.lockTimeout); ; {
		err := f.await(func() error { _, err := c.file.Begin(write); return err })
		if err == nil {
			c.locked, c.writer = true, write
			return nil
		}
		if f.databases.Code(err) != Busy || !time.Now().Before(deadline) || f.guest.Context.Err() != nil {
			return f.failed(c.database, err, syscall.EPERM)
		}
	}
}

// makeRoom forgets the connections without a transaction if there are many, since closing one is not reported.
func (f *FS) makeRoom() bool {
	if len(f.open) >= maxConnections {
		for name, c := range f.open {
			if !c.locked {
				delete(f.open, name)
			}
		}
	}
	return len(f.open) < maxConnections
}

// Remove commits or ends a transaction.
func (f *FS) Remove(name string) error {
	switch c, suffix := f.locked(name); {
	case f.Declares(name):
		return f.refuse(Refused, syscall.EPERM, "/%s is a replicated database, so it cannot be deleted: drop its tables instead", name)
	case c != nil && suffix == lockSuffix:
		f.dropJournal(c)
		c.locked, c.writer = false, false
		if err := f.await(c.file.End); err != nil { // SQLite ignores an error here.
			f.guest.Fail(fmt.Errorf("database %s lost changes that this request had read: %w", c.database, err))
		}
		return nil
	case c != nil && suffix == journalSuffix && c.journal != nil:
		return f.commit(c)
	}
	return fs.ErrNotExist
}

func (f *FS) commit(c *connection) error {
	err := f.await(func() error {
		if c.pages != 0 && c.pages < c.file.Pages() { // SQLite truncates the file only after the commit.
			if err := c.file.Truncate(c.pages); err != nil {
				return err
			}
		}
		return c.file.Commit()
	})
	f.dropJournal(c)
	if c.writer = false; err != nil {
		return f.failed(c.database, err, syscall.EIO)
	}
	return nil
}

// ReadAt reads up to one page of a database, or any part of a journal.
func (f *FS) ReadAt(name string, b []byte, at int64) (int, error) {
	size, err := f.Size(name)
	c, suffix := f.locked(name)
	switch {
	case err != nil:
		return 0, err
	case c == nil || at >= size:
		return 0, io.EOF
	case suffix == journalSuffix:
		return c.journal.readAt(b, at), nil
	}
	page := b
	if len(b) != PageSize || at%PageSize != 0 {
		page = make([]byte, PageSize)
	}
	if err := f.await(func() error { return c.file.Read(uint32(at/PageSize), page) }); err != nil {
		return 0, f.failed(c.database, err, syscall.EIO)
	}
	return copy(b, page[at%PageSize:]), nil
}

// WriteAt writes one page of a database, or any part of a journal.
func (f *FS) WriteAt(name string, b []byte, at int64) error {
	c, suffix := f.locked(name)
	switch {
	case c == nil || c.journal == nil, suffix == journalSuffix && at == 0 && bytes.Equal(b, make([]byte, journalHeaderBytes)):
		return f.refuseMode()
	case suffix == journalSuffix:
		if !f.journals.writeAt(c.journal, b, at, f.guest.Reserve) {
			return f.refuse(Full, syscall.ENOSPC, "the rollback journal of database %s does not fit into memory: change fewer rows in one transaction, or raise limits.memory", c.database)
		}
		return nil
	case len(b) != PageSize || at%PageSize != 0 || at/PageSize >= math.MaxUint32:
		return f.refuse(Refused, syscall.EINVAL, "database %s needs pages of %d bytes", c.database, PageSize)
	}
	if err := f.await(func() error { return c.file.Write(uint32(at/PageSize), b) }); err != nil {
		return f.failed(c.database, err, syscall.EIO)
	}
	if at == 0 {
		c.pages = binary.BigEndian.Uint32(b[pageCountOffset:])
	}
	return nil
}

// Truncate shortens a database.
func (f *FS) Truncate(name string, size int64) error {
	c, suffix := f.locked(name)
	switch {
	case c != nil && suffix == "" && size == int64(c.file.Pages())*PageSize: // commit has done it
		return nil
	case c == nil || c.journal == nil || suffix != "":
		return f.refuseMode()
	}
	if err := f.await(func() error { return c.file.Truncate(uint32(min(size/PageSize, math.MaxUint32))) }); err != nil {
		return f.failed(c.database, err, syscall.EIO)
	}
	return nil
}

func (f *FS) refuseMode() error {
	return f.refuse(Refused, syscall.EINVAL, "a replicated database needs PRAGMA journal_mode = DELETE and locking_mode = NORMAL")
}

func (f *FS) dropJournal(c *connection) {
	if c.journal != nil {
		f.journals.free = append(f.journals.free, c.journal.chunks...)
	}
	c.journal, c.pages = nil, 0
}
