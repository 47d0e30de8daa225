// Package sqlfile lets the unmodified SQLite of a guest use a replicated database through ordinary file operations.
//
// Under WASI, SQLite locks a database by creating a directory, and it commits by deleting the rollback journal. Each
// connection opens the database under a path of its own, .sql/NAME/ID, so the host can tell from the paths which
// connection does what:
//
//	create the directory ID.lock   begin a transaction, with or without the write lock (see Intent)
//	create the file ID-journal     take the write lock
//	read, write or truncate ID     access pages
//	delete ID-journal              commit; after a rollback, SQLite has restored the pages, so nothing changes
//	remove ID.lock                 end the transaction
//
// For the database of a tenant, NAME is DECLARATION.TENANT.
//
// SQLite reports the failure of each step except the last. Settings that would commit in any other way are refused.
// Journals stay in the node's memory, and count towards the guest's limit.
// A VFS in C would avoid these conventions, but would need a new engine and depend on SQLite's private layout.
//
// The guest's side is runtime/lang/python/_perigee/stdlib/database.py. The package starts no goroutines.
package sqlfile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

const (
	// PageSize is the only page size of replicated databases.
	PageSize = 4096

	tenantExtension = ".sqlite3"
	// maxIdleDatabases keeps an instance that never stops from remembering every tenant's name that it was sent.
	maxIdleDatabases = 1024
)

// Databases describes the databases that a function can open as files.
type Databases struct {
	// Names has the name of each database, by its absolute path in the guest. A path that ends with a slash is a folder with a
	// file TENANT.sqlite3 for each tenant, whose database is NAME/TENANT.
	Names   map[string]string
	Connect func(ctx context.Context, command bool) Session
	Code    func(error) Code // classifies the errors of a Session and its files

	ReadOnly bool // refuses all writes, as after FS.BeginWarmUp
}

// Session is the access of one request, command or startup to the databases.
type Session interface {
	Open(name string) (File, error)
	Outbound() error // waits until everything that the guest has read is committed
	Invalidate()     // keeps the next transaction from using an earlier snapshot
	Close() error    // ends all transactions
}

// File is a database file, which serves one transaction at a time. Pages are numbered from 0.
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

// Code is a result code of SQLite.
type Code int

// The codes that the host reports.
const (
	Refused  Code = 1 // SQLITE_ERROR
	Busy     Code = 5
	ReadOnly Code = 8
	IOError  Code = 10
	Full     Code = 13
	CantOpen Code = 14 // there is no such tenant
)

// Error explains the latest failure, of which SQLite only knows that a file operation did not succeed.
type Error struct {
	Code    Code   `json:"code"`
	Message string `json:"message"`
}

// Intent says which lock a transaction takes when it begins. A transaction that has read an outdated version cannot
// wait for the write lock any more, so the guest announces its writes.
type Intent int

// The intents.
const (
	Read     Intent = iota
	Deferred        // may write later; takes the write lock unless another connection of the guest holds it
	Write
	Snapshot // within BEGIN DEFERRED; takes no lock, like Read
)

// Guest is the request that uses an FS.
type Guest struct {
	Context  context.Context
	Starting bool                   // the guest runs its top-level code
	Command  bool                   // the guest runs a one-off command
	Await    func(func())           // runs a function that blocks
	Reserve  func(bytes int64) bool // reserves memory for journals
	Fail     func(error)            // ends the guest, and does not return
	Log      func(string)
}

// FS holds the connections of one guest instance. A nil FS has no files. It must be used from the goroutine that runs
// the guest, and its methods return syscall errors.
type FS struct {
	databases *Databases
	guest     Guest
	session   Session                 // nil until the first use in a request
	open      map[string]*transaction // by the path of their connection
	idle      map[string][]File       // by database; any connection can use them, because SQLite validates its cache
	journals  journalMemory

	intent      Intent
	lockTimeout time.Duration
	warmingUp   bool
	lastError   *Error
	latestSpan  timeline.Span // that of the latest transaction, which pays for the file operations
}

// New returns the files of a guest.
func New(d *Databases, g Guest) *FS { return &FS{databases: d, guest: g, warmingUp: d.ReadOnly} }

// SetIntent applies to the transactions that begin from now on. They wait for the write lock for at least timeout.
func (f *FS) SetIntent(intent Intent, timeout time.Duration) {
	if intent == Snapshot {
		intent = Read
	}
	f.intent, f.lockTimeout = intent, timeout
}

// BeginWarmUp refuses all further writes, because warm-up requests have no client that asked for them.
func (f *FS) BeginWarmUp() { f.warmingUp = true }

// TakeError returns the cause of the first failure in the latest transaction, or nil.
func (f *FS) TakeError() *Error {
	e := f.lastError
	f.lastError = nil
	return e
}

// BeforeOutput must be called before data leaves the guest. A transaction may have read another one's writes before they
// were committed.
func (f *FS) BeforeOutput() {
	if !f.Locked() {
		return
	}
	if err := f.await(f.session.Outbound); err != nil {
		f.guest.Fail(fmt.Errorf("the open database transaction is no longer valid: %w", err))
	}
}

// AfterInput must be called when the guest has received data, which may be the result of a commit elsewhere.
func (f *FS) AfterInput() {
	if f != nil && f.session != nil {
		f.session.Invalidate()
	}
}

// Locked reports whether a connection is inside a transaction. Such a connection trusts its page cache without asking, so
// the guest's memory must not be used for another request.
func (f *FS) Locked() bool { return f != nil && len(f.open) > 0 }

// EndRequest rolls back the open transactions.
func (f *FS) EndRequest() {
	if f == nil || f.session == nil {
		return
	}
	for _, t := range f.open {
		if t.journal != nil {
			f.guest.Log("a database transaction was still open at the end of the request, so it was rolled back: call commit() to keep its changes")
			f.dropJournal(t)
		}
	}
	_ = f.session.Close() // BeforeOutput has reported what could have reached a client
	f.session, f.open, f.idle, f.lastError = nil, nil, nil, nil
}

// Resume begins another request of the same instance.
func (f *FS) Resume(g Guest) { f.guest = g }

func (f *FS) await(operation func() error) (err error) {
	f.guest.Await(func() {
		err = operation()
		f.latestSpan.Received()
	})
	return err
}

// takeFile returns a file without a transaction. Files are reused, because each may have a stream to the primary.
func (f *FS) takeFile(name string) (File, error) {
	if f.session == nil {
		f.session, f.open, f.idle = f.databases.Connect(f.guest.Context, f.guest.Command), map[string]*transaction{}, map[string][]File{}
	}
	if last := len(f.idle[name]) - 1; last >= 0 {
		file := f.idle[name][last]
		f.idle[name] = f.idle[name][:last]
		return file, nil
	}
	return f.session.Open(name)
}

func (f *FS) returnFile(name string, file File) {
	if len(f.idle) >= maxIdleDatabases {
		clear(f.idle) // the Session closes the streams of idle files
	}
	f.idle[name] = append(f.idle[name], file)
}

// failed records the error of a database, and returns errno.
func (f *FS) failed(database string, err error, errno syscall.Errno) error {
	code := f.databases.Code(err)
	if f.guest.Starting && (code == IOError || code == Busy) {
		// The program could catch an exception, and every request would then start from the result. The node tries again.
		f.guest.Fail(fmt.Errorf("database %s is unavailable during startup: %w", database, err))
	}
	switch code {
	case Busy: // Programs look for SQLite's own words.
		return f.refuse(code, errno, "database is locked")
	case CantOpen: // the error names the database
		return f.refuse(code, errno, "%v", err)
	case Full:
		errno = syscall.ENOSPC
	}
	return f.refuse(code, errno, "database %s: %v", database, err)
}

// refuse records an error and returns errno. It also logs the error, since some calls can only report SQLite's own text.
func (f *FS) refuse(code Code, errno syscall.Errno, format string, args ...any) error {
	if message := fmt.Sprintf(format, args...); f.lastError == nil || f.lastError.Message != message {
		if code != Busy && code != CantOpen {
			f.guest.Log(message)
		}
		if f.lastError == nil {
			f.lastError = &Error{code, message}
		}
	}
	return errno
}

// Declares reports whether a path is the one that the manifest gives to a database.
func (f *FS) Declares(name string) bool { return f != nil && f.databaseAt(name) != "" }

// databaseAt returns the name of the database at a declared path, or "".
func (f *FS) databaseAt(name string) string {
	if database := f.databases.Names["/"+name]; database != "" {
		return database
	}
	if stem, ok := strings.CutSuffix(name, tenantExtension); ok {
		folder, tenant := path.Split(stem)
		if declared := f.databases.Names["/"+folder]; declared != "" {
			return declared + "/" + tenant
		}
	}
	return ""
}

// ListParent returns the error for listing a directory for which IsParent holds. Without one, it is empty.
func (f *FS) ListParent(name string) error {
	if declared := f.databases.Names["/"+name+"/"]; declared != "" {
		return f.refuse(Refused, syscall.EPERM, "/%s cannot be listed: get the tenants from http://%s.sql.internal/names", name, declared)
	}
	return nil
}

// IsParent reports whether a path is a directory above a declared path.
func (f *FS) IsParent(name string) bool {
	if f != nil {
		for file := range f.databases.Names {
			if strings.HasPrefix(file, "/"+name+"/") {
				return true
			}
		}
	}
	return false
}

// declaredSize returns the size of the database at a declared path. An empty one does not exist, as in SQLite.
func (f *FS) declaredSize(name string) (int64, error) {
	var pages uint32
	database := f.databaseAt(name)
	if _, tenant, ok := strings.Cut(database, "/"); ok && perigee.CheckTenantName(tenant) != nil {
		return 0, fs.ErrNotExist
	}

	file, err := f.takeFile(database)
	if err == nil {
		err = f.await(func() (err error) {
			pages, err = file.Begin(false)
			return errors.Join(err, file.End())
		})
	}
	if err != nil && f.databases.Code(err) != CantOpen {
		// os.path.exists would return false, after which many programs create their tables again.
		f.guest.Fail(fmt.Errorf("cannot tell whether database %s exists: %w", database, err))
	}
	f.returnFile(database, file)
	if pages == 0 {
		return 0, fs.ErrNotExist
	}
	return int64(pages) * PageSize, nil
}
