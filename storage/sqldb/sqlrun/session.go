// Package sqlrun runs users' SQL on the node's SQLite, whose database file is a pagedb.File.
//
// The SQL is untrusted. Each SQLite connection has its own bounded memory, is interrupted when its time or fuel ends, and
// has a file system of its own with nothing but its database and scratch files. A connection that was interrupted or has
// trapped is discarded together with its transaction.
//
// A Session is a connection as a client sees it. It borrows a SQLite connection from the Pool for each call, and keeps it
// only for an open transaction or temporary tables. The Session takes the write lock before it enters SQLite, so SQLite never
// waits, and every BEGIN is immediate. The exception is in snapshot.go.
//
// The package starts no goroutines, apart from the timers of hardstop.go.
package sqlrun

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// File is the part of pagedb.File that SQLite needs.
type File interface {
	Begin(ctx context.Context, write bool) error
	Reserve() error
	Pages() uint32
	ReadPage(number uint32, page []byte) error
	WritePage(number uint32, page []byte) error
	Truncate(pages uint32) error
	Commit() error
	Rollback()
	End()
	Touch()
}

// Session is a client's connection to a database. It is for one goroutine at a time.
type Session struct {
	pool   *Pool
	key    Key
	file   File
	conn   *conn // nil between calls, unless the Session holds it
	active bool  // the file is between Begin and End
	locked bool  // the file has the write lock

	inTransaction bool // SQLite has a transaction open; the file is inactive until a deferred one has read or written
	snapshotPlace bool // see run.reserveSnapshot
}

// Key identifies a database.
type Key struct{ Function, Database string }

// State is what a client's connection remembers between calls, without a SQLite connection.
type State struct {
	Pragmas      map[string]int `json:"pragmas,omitempty"` // those that differ from their defaults; never modified
	LastRowID    int64          `json:"last_row_id,omitempty"`
	Changes      int64          `json:"changes,omitempty"`
	TotalChanges int64          `json:"total_changes,omitempty"`
}

// Call is a request with its limits. The time limit is that of the context.
type Call struct {
	*sqlapi.Request
	State State
	Write bool  // the call may take the write lock
	Admin bool  // VACUUM is allowed, and scratch files may be as large as a database
	Fuel  int64 // 0 = no limit

	// Object applies the rules of Durable Objects to the statements: no transactions, no temporary tables, and no tables
	// whose names start with ReservedPrefix.
	Object bool
	// MaxPages, unless it is 0, makes a statement fail that would grow the database further. The transaction survives that.
	MaxPages int64
	// Direct, unless it is nil, runs instead of the statements.
	Direct func(Direct)
	// Guest is set if the call runs on a guest's goroutine, with its share of the CPU.
	Guest Guest
}

// Guest lets other guests compute during a Call.
type Guest interface {
	// Yield is called after each time slice, with the fuel that the call has used so far. An error interrupts the statement.
	Yield(fuel int64) error
	// Await runs a function that blocks.
	Await(wait func())
}

// Outcome is the result of a Call. None of it may leave the node before the file's Wait has succeeded.
type Outcome struct {
	Results []sqlapi.Result
	Error   *sqlapi.Error
	// Cause is the file's error, if that made the call fail.
	Cause error
	// NeedsWrite says that the call had no effect, and must be repeated with Write.
	NeedsWrite bool
	Began      bool // the call has begun a transaction of the file, so an earlier confirmation does not cover it
	Committed  bool // the call has handed a commit to the file
	Discarded  bool // the connection is gone, and so is an open transaction

	State    State
	Size     int64 // of the database, in bytes
	Fuel     int64
	Computed time.Duration
}

// NewSession returns a Session on an inactive file.
func (p *Pool) NewSession(key Key, file File) *Session {
	return &Session{pool: p, key: key, file: file}
}

// InTransaction reports whether a transaction is open.
func (s *Session) InTransaction() bool { return s.active || s.inTransaction }

// Locked reports whether the open transaction has the write lock.
func (s *Session) Locked() bool { return s.locked }

// HoldsConnection reports whether the next call must use this Session, because it has a transaction or temporary tables.
func (s *Session) HoldsConnection() bool { return s.conn != nil }

// Run executes a call. It does not wait for replication.
func (s *Session) Run(ctx context.Context, c *Call) *Outcome {
	r := &run{Session: s, ctx: ctx, call: c, out: &Outcome{State: c.State}}
	if r.out.Error = checkSettings(c.State.Pragmas); r.out.Error != nil {
		return r.out
	}
	write := c.Write && !s.inTransaction
	if write && c.opensSnapshot() {
		if r.out.Error = r.reserveSnapshot(); r.out.Error != nil {
			return r.out
		}
		write = false
	}
	defer s.releaseSnapshot()
	if !s.active && !r.begin(write) {
		return r.out
	}
	if s.conn == nil {
		if s.conn, r.out.Error = s.pool.take(ctx, s.key, c.Guest); r.out.Error != nil {
			s.end()
			return r.out
		}
	}
	s.inTransaction = r.guarded()
	switch {
	case r.out.Discarded:
		s.Close()
	case s.inTransaction && r.unstarted: // its snapshot is that of its first read
		s.end()
	case s.inTransaction:
	case s.conn.hasTemporary:
		s.end()
	default:
		s.pool.put(s.conn) // before the next writer gets the lock, so that it finds the connection with the warm cache
		s.conn = nil
		s.end()
	}
	return r.out
}

// Close rolls back an open transaction, and drops the temporary tables.
func (s *Session) Close() {
	if s.conn != nil {
		s.pool.discard(s.conn)
		s.conn = nil
	}
	s.inTransaction = false
	s.end()
	s.releaseSnapshot()
}

func (s *Session) end() {
	s.file.End()
	s.active, s.locked = false, false
}

// begin starts a transaction of the file, and reports whether it has succeeded.
func (r *run) begin(write bool) bool {
	if err := r.file.Begin(r.ctx, write); err != nil {
		r.out.Cause, r.out.Error = err, FileError(err)
		return false
	}
	r.active, r.locked, r.out.Began = true, write, true
	return true
}

// FileError converts an error of a pagedb.File.
func FileError(err error) *sqlapi.Error {
	switch {
	case errors.Is(err, pagedb.ErrUnknown):
		return sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.UnknownOutcome, "%v", err)
	case errors.Is(err, pagedb.ErrOutdated):
		return sqlapi.Errorf(sqlapi.CodeBusySnapshot, "", "database is locked")
	case errors.Is(err, pagedb.ErrBusy):
		return sqlapi.Errorf(sqlapi.CodeBusy, "", "database is locked")
	case errors.Is(err, pagedb.ErrFull):
		return sqlapi.Errorf(sqlapi.CodeFull, sqlapi.Limit, "%v", err)
	case errors.Is(err, pagedb.ErrReadOnly):
		return sqlapi.Errorf(sqlapi.CodeReadOnly, "", "%v", err)
	case errors.Is(err, pagedb.ErrTimeout):
		return sqlapi.Errorf(sqlapi.CodeAbort, sqlapi.TransactionLost, "%v", err)
	case errors.Is(err, pagedb.ErrInvalid):
		return sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.Invalid, "%v", err)
	}
	return sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.Unavailable, "%v", err)
}
