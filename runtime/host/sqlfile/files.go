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

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

const (
	root          = ".sql/"
	lockSuffix    = ".lock"
	journalSuffix = "-journal"

	// maxTransactions limits the open transactions of a request, each of which pins a snapshot at the primary.
	maxTransactions = 64

	// pageCountOffset is the position of the number of pages in a database's header.
	pageCountOffset = 28

	// journalHeaderBytes is the length of the zeros with which SQLite commits if it keeps the journal file.
	journalHeaderBytes = 28
)

// transaction is the state of a SQLite connection while it holds a lock.
type transaction struct {
	span     timeline.Span
	database string
	file     File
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

// locked returns the transaction that a path belongs to, or nil, and the path's suffix.
func (f *FS) locked(name string) (*transaction, string) {
	base, suffix := split(name)
	return f.open[base], suffix
}

// Size returns the size of a file. Outside a transaction, the file of a connection is empty.
func (f *FS) Size(name string) (int64, error) {
	if f.Declares(name) {
		return f.declaredSize(name)
	}
	base, _ := split(name)
	switch t, suffix := f.locked(name); {
	case base != "" && suffix == "" && t == nil:
		return 0, nil
	case t != nil && suffix == "":
		return int64(t.file.Pages()) * PageSize, nil
	case t != nil && suffix == journalSuffix && t.journal != nil:
		return t.journal.size, nil
	}
	return 0, fs.ErrNotExist
}

// Open checks that a file can be opened, and creates a journal.
func (f *FS) Open(name string, create bool) error {
	if f.Declares(name) {
		return f.refuse(Refused, syscall.EPERM, "/%s is a replicated database, so it cannot be opened as a file or attached: "+
			"use sqlite3.connect, and Connection.backup for a copy", name)
	}
	t, suffix := f.locked(name)
	if _, err := f.Size(name); err == nil || !create || t == nil {
		return err
	}
	if suffix != journalSuffix { // With a super-journal, SQLite would ignore a failed commit.
		return f.refuse(Refused, syscall.EPERM, "a transaction cannot change both database %s and an attached file: commit them separately", t.database)
	}
	if f.warmingUp {
		return f.refuse(ReadOnly, syscall.EPERM, `a warm-up request cannot write to database %s: choose another path for "warm"`, t.database)
	}
	if !t.writer {
		if f.hasWriter(t.database) { // A reader of a local copy would wait for the lock in vain.
			return f.refuse(Busy, syscall.EPERM, "database is locked")
		}
		if err := f.await(t.file.Reserve); err != nil {
			return f.failed(t.database, err, syscall.EPERM)
		}
	}
	t.writer, t.journal = true, &journal{}
	return nil
}

// hasWriter reports whether a connection of this guest holds the write lock of a database.
func (f *FS) hasWriter(database string) bool {
	for _, t := range f.open {
		if t.writer && t.database == database {
			return true
		}
	}
	return false
}

// Mkdir begins a transaction. It fails with EPERM, because SQLite would repeat it after EEXIST and roll back after EIO.
func (f *FS) Mkdir(name string) (err error) {
	base, suffix := split(name)
	if suffix != lockSuffix || f.open[base] != nil {
		return syscall.EPERM
	}
	f.lastError = nil // it belongs to an earlier call
	if len(f.open) == maxTransactions {
		return f.refuse(Refused, syscall.EPERM, "more than %d database connections are in use at once: finish their queries and transactions", maxTransactions)
	}
	t := &transaction{database: strings.Replace(path.Base(path.Dir(base)), ".", "/", 1), writer: f.intent != Read && !f.warmingUp}
	if f.guest.Starting && strings.Contains(t.database, "/") {
		// Its pages would stay in the snapshot of the guest's memory, even after an erasure.
		return f.refuse(Refused, syscall.EPERM, "database %s belongs to a tenant, so top-level code and warm-up requests cannot use it", t.database)
	}
	if t.writer && f.hasWriter(t.database) {
		if f.intent == Write { // The other connection cannot commit while this one waits.
			return f.refuse(Busy, syscall.EPERM, "database is locked by another connection of this request or instance: commit its transaction first")
		}
		t.writer = false
	}
	if t.file, err = f.takeFile(t.database); err != nil {
		return f.failed(t.database, err, syscall.EPERM)
	}
	t.span = timeline.From(f.guest.Context).Begin(timeline.Transaction, t.database)
	f.latestSpan = t.span
	for deadline := time.Now().Add(f.lockTimeout); ; {
		if err = f.await(func() error { _, err := t.file.Begin(t.writer); return err }); err == nil {
			f.open[base] = t
			return nil
		}
		if f.databases.Code(err) != Busy || !time.Now().Before(deadline) || f.guest.Context.Err() != nil {
			t.span.End()
			f.returnFile(t.database, t.file)
			return f.failed(t.database, err, syscall.EPERM)
		}
	}
}

// Remove commits or ends a transaction.
func (f *FS) Remove(name string) error {
	switch t, suffix := f.locked(name); {
	case f.Declares(name):
		return f.refuse(Refused, syscall.EPERM, "/%s is a replicated database, so it cannot be deleted: drop its tables instead", name)
	case t != nil && suffix == lockSuffix:
		f.dropJournal(t)
		defer t.span.End()
		delete(f.open, strings.TrimSuffix(name, suffix))
		if err := f.await(t.file.End); err != nil { // SQLite ignores an error here.
			f.guest.Fail(fmt.Errorf("database %s lost changes that this request had read: %w", t.database, err))
		}
		f.returnFile(t.database, t.file)
		return nil
	case t != nil && suffix == journalSuffix && t.journal != nil:
		return f.commit(t)
	}
	return fs.ErrNotExist
}

func (f *FS) commit(t *transaction) error {
	err := f.await(func() error {
		if t.pages != 0 && t.pages < t.file.Pages() { // SQLite truncates the file only after the commit.
			if err := t.file.Truncate(t.pages); err != nil {
				return err
			}
		}
		return t.file.Commit()
	})
	f.dropJournal(t)
	t.writer = false
	if err != nil {
		return f.failed(t.database, err, syscall.EIO)
	}
	return nil
}

// ReadAt reads up to one page of a database, or any part of a journal.
func (f *FS) ReadAt(name string, b []byte, at int64) (int, error) {
	size, err := f.Size(name)
	t, suffix := f.locked(name)
	switch {
	case err != nil:
		return 0, err
	case t == nil || at >= size:
		return 0, io.EOF
	case suffix == journalSuffix:
		return t.journal.readAt(b, at), nil
	}
	page := b
	if len(b) != PageSize || at%PageSize != 0 {
		page = make([]byte, PageSize)
	}
	if err := f.await(func() error { return t.file.Read(uint32(at/PageSize), page) }); err != nil {
		return 0, f.failed(t.database, err, syscall.EIO)
	}
	return copy(b, page[at%PageSize:]), nil
}

// WriteAt writes one page of a database, or any part of a journal.
func (f *FS) WriteAt(name string, b []byte, at int64) error {
	t, suffix := f.locked(name)
	switch {
	case t == nil || t.journal == nil, suffix == journalSuffix && at == 0 && bytes.Equal(b, make([]byte, journalHeaderBytes)):
		return f.refuseMode()
	case suffix == journalSuffix:
		if !f.journals.writeAt(t.journal, b, at, f.guest.Reserve) {
			return f.refuse(Full, syscall.ENOSPC, "the rollback journal of database %s does not fit into memory: change fewer rows in one transaction, or raise limits.memory", t.database)
		}
		return nil
	case len(b) != PageSize || at%PageSize != 0 || at/PageSize >= math.MaxUint32:
		return f.refuse(Refused, syscall.EINVAL, "database %s needs pages of %d bytes", t.database, PageSize)
	}
	if err := f.await(func() error { return t.file.Write(uint32(at/PageSize), b) }); err != nil {
		return f.failed(t.database, err, syscall.EIO)
	}
	if at == 0 {
		t.pages = binary.BigEndian.Uint32(b[pageCountOffset:])
	}
	return nil
}

// Truncate shortens a database.
func (f *FS) Truncate(name string, size int64) error {
	t, suffix := f.locked(name)
	switch {
	case t != nil && suffix == "" && size == int64(t.file.Pages())*PageSize: // commit has done it
		return nil
	case t == nil || t.journal == nil || suffix != "":
		return f.refuseMode()
	}
	if err := f.await(func() error { return t.file.Truncate(uint32(min(size/PageSize, math.MaxUint32))) }); err != nil {
		return f.failed(t.database, err, syscall.EIO)
	}
	return nil
}

func (f *FS) refuseMode() error {
	return f.refuse(Refused, syscall.EINVAL, "a replicated database needs PRAGMA journal_mode = DELETE and locking_mode = NORMAL")
}

func (f *FS) dropJournal(t *transaction) {
	if t.journal != nil {
		f.journals.free = append(f.journals.free, t.journal.chunks...)
	}
	t.journal, t.pages = nil, 0
}
