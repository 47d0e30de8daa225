package objectdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/store"
)

// lockTimeout bounds the wait for a large commit, which must be durable before the object's next transaction.
const lockTimeout = time.Minute

// Options holds the settings of a Storage.
type Options struct {
	Name    string // name from which the object's ID was derived; "" if it is unknown
	MaxSize int64  // bytes of the database; 0 = pagedb.DefaultMaxSize
	Fuel    int64  // the most that one call of SQLite may use; 0 = no limit

	OnCommit func(bytes int64) // gets the size of the pages that each transaction has written; may be nil
}

// Storage is the storage of one instance of an object. Its methods are for the instance's goroutine, except for Context,
// Ticket and WriteTicket.
//
// The time between two calls of Commit is a turn. The first access of a turn takes the file's write lock, even for a read,
// because only the holder of that lock sees the commits that are not durable yet.
type Storage struct {
	term    *term
	ref     Ref
	options Options
	ctx     context.Context
	fail    context.CancelCauseFunc
	gate    gate

	file    *pagedb.File
	session *sqlrun.Session
	state   sqlrun.State
	guest   guest
	started bool // the tables were looked up, and a pending restore is done
	values  valueCache

	runningAlarm int64 // the token of the alarm whose handler is running, or 0

	// These describe the open transaction.
	active     bool           // the file is between Begin and End
	written    bool           // the instance relies on a write
	alarm      *store.Alarm   // nil if it is unchanged
	savepoints []*store.Alarm // for each one, the value of alarm at its start
	explicit   bool           // the first savepoint is an asynchronous transaction, which outlasts turns
}

// Open returns the storage for a new instance of an object, and fails that of the previous one. It fails like Owns, but does
// no I/O in a function without cells.
func (s *Service) Open(g *replica.Group, ref Ref, o Options) (*Storage, error) {
	t, err := s.termOf(g)
	if err != nil {
		return nil, err
	}
	o.MaxSize = min(max(cmp.Or(o.MaxSize, pagedb.DefaultMaxSize), 2*pagedb.PageSize), store.MaxPages*pagedb.PageSize)
	st := &Storage{term: t, ref: ref, options: o}
	st.ctx, st.fail = context.WithCancelCause(t.ctx)
	st.register() // first, so that a move either finds the storage or is found by openFile
	st.file, err = t.openFile(ref, pagedb.Options{MaxSize: o.MaxSize, LockTimeout: lockTimeout, Name: o.Name})
	if err != nil {
		st.fail(err)
		st.unregister()
		return nil, err
	}
	st.session = s.newSession(ref, st.file)
	return st, nil
}

func (st *Storage) register() {
	s := st.term.service
	s.mu.Lock()
	defer s.mu.Unlock()
	if previous := st.term.open[st.ref]; previous != nil {
		previous.fail(ErrReplaced)
	}
	st.term.open[st.ref] = st
}

// newSession returns a session for a file whose transactions the caller begins and ends. No other session has its key, so
// its connection cannot have cached anything that the session has not seen.
func (s *Service) newSession(ref Ref, f *pagedb.File) *sqlrun.Session {
	return s.pool.NewSession(sqlrun.Key{Function: ref.Function, Database: strconv.FormatUint(s.sessions.Add(1), 10)}, heldFile{f})
}

// heldFile lets one transaction of a file contain any number of SQLite's.
type heldFile struct{ *pagedb.File }

func (heldFile) Begin(context.Context, bool) error { return nil }
func (heldFile) Commit() error                     { return nil }
func (heldFile) Rollback()                         {}
func (heldFile) End()                              {}

// Context ends when the storage has failed or is closed. The instance must then be destroyed, with the outputs whose tickets
// fail. The cause wraps replica.ErrNotLeader if the primary has changed.
func (st *Storage) Context() context.Context { return st.ctx }

// broken fails the storage, and returns the first cause of that.
func (st *Storage) broken(err error) error {
	refusal, _ := errors.AsType[*group.StatusError](err)
	refusedForSpace := refusal != nil && refusal.Status == http.StatusInsufficientStorage
	if errors.Is(err, pagedb.ErrFull) || errors.Is(err, store.ErrDiskFull) || refusedForSpace {
		st.term.noSpace.Add(1)
	}

	switch {
	case errors.Is(err, pagedb.ErrUnknown), errors.Is(err, replica.ErrNotLeader), errors.Is(err, store.ErrClosed):
		st.fail(endCause(err))
	default:
		st.fail(fmt.Errorf("the storage of the object has failed, and its latest writes are lost: %w", err))
	}
	return context.Cause(st.ctx)
}

// begin makes sure that the file has a transaction.
func (st *Storage) begin() error {
	if err := context.Cause(st.ctx); err != nil || st.active {
		return err
	}
	var err error
	write := !st.term.isReadOnly()
	if st.file.WouldWait() {
		st.guest.Await(func() { err = st.file.Begin(st.ctx, write) })
	} else {
		err = st.file.Begin(st.ctx, write)
	}
	if err != nil {
		return st.broken(err)
	}
	st.active = true
	st.gate.depend(st.file.Pending()) // the previous instance may have left a commit
	if st.started {
		return nil
	}
	st.started = true
	return st.start()
}

// isEmpty reports whether the database has no tables, without asking SQLite.
func (st *Storage) isEmpty() bool { return !st.session.InTransaction() && st.file.Pages() == 0 }

// call runs SQLite, and returns its error as a *sqlapi.Error.
func (st *Storage) call(ctx context.Context, c *sqlrun.Call) (*sqlrun.Outcome, error) {
	c.State, c.Fuel, c.Object, c.MaxPages = st.state, st.options.Fuel, true, st.options.MaxSize/pagedb.PageSize
	wasOpen := st.session.InTransaction()
	c.Write = c.Write || wasOpen
	c.Guest, st.guest.paid = &st.guest, 0
	out := st.session.Run(ctx, c)
	st.state, st.guest.owed = out.State, st.guest.owed+out.Fuel-st.guest.paid
	switch lost := wasOpen && !st.session.InTransaction(); {
	case out.Cause != nil:
		return nil, st.broken(out.Cause)
	case out.Error == nil:
		return out, nil
	case lost && st.written:
		return nil, st.broken(out.Error)
	case lost: // SQLite may have left pages of the failed statement in the file
		st.rollBack()
	}
	return nil, out.Error
}

// direct runs this package's own statements.
func (st *Storage) direct(ctx context.Context, statements func(sqlrun.Direct)) error {
	_, err := st.call(ctx, &sqlrun.Call{Request: &sqlapi.Request{}, Write: true, Direct: statements})
	return err
}

func (st *Storage) exec(ctx context.Context, sql string) error {
	return st.direct(ctx, func(d sqlrun.Direct) { d.Exec(sql, nil) })
}

// beginWrite makes sure that SQLite has a transaction.
func (st *Storage) beginWrite(ctx context.Context) error {
	if err := st.begin(); err != nil || st.session.InTransaction() {
		return err
	}
	return st.exec(ctx, "BEGIN")
}

// noteWrite makes later outputs wait for the open transaction.
func (st *Storage) noteWrite() {
	st.written = true
	if !st.explicit { // an output inside an explicit transaction would wait for itself
		st.gate.expectCommit()
	}
}

// Commit ends the turn. It hands the implicit transaction to the group, and does not wait for it.
func (st *Storage) Commit() {
	st.gate.endTurn()
	if !st.active || len(st.savepoints) > 0 {
		return
	}
	modified, err := st.commit()
	if err != nil {
		_ = st.broken(err) // the instance learns of it through Context
		st.Close()
		return
	}
	alarm := st.alarm
	st.endTransaction()
	st.committed(modified, alarm)
}

func (st *Storage) commit() (modified bool, err error) {
	if err := context.Cause(st.ctx); err != nil || (!st.written && !st.session.InTransaction()) {
		return false, err
	}
	if st.session.InTransaction() {
		if err := st.exec(st.ctx, "COMMIT"); err != nil {
			return false, err
		}
	}
	if !st.written { // every write has failed
		return false, nil
	}
	if st.alarm != nil {
		if err := st.file.SetAlarm(*st.alarm); err != nil {
			return false, err
		}
	}
	if st.options.OnCommit != nil {
		st.options.OnCommit(st.file.WrittenBytes())
	}
	modified = st.file.Modified()
	return modified, st.file.Commit()
}

func (st *Storage) endTransaction() {
	st.file.End()
	st.active, st.written, st.alarm, st.savepoints, st.explicit = false, false, nil, nil, false
}

// rollBack drops the open transaction.
func (st *Storage) rollBack() {
	st.session.Close()
	st.endTransaction()
	st.values.forget()
}

// Close drops the open transaction, whose tickets fail. Earlier commits and their tickets still complete.
func (st *Storage) Close() {
	st.fail(ErrClosed)
	st.rollBack()
	st.gate.abandon(context.Cause(st.ctx))
	st.unregister()
}

func (st *Storage) unregister() {
	s := st.term.service
	s.mu.Lock()
	defer s.mu.Unlock()
	if st.term.open[st.ref] == st {
		delete(st.term.open, st.ref)
	}
}

// maxSavepoints limits the nesting of transactions.
const maxSavepoints = 256

// Begin starts a transaction, which may be nested. An asynchronous one stays open across turns. The writes before it are
// committed first, so that their outputs do not wait for it.
func (st *Storage) Begin(ctx context.Context, asynchronous bool) error {
	if len(st.savepoints) == maxSavepoints {
		return fmt.Errorf("transactions are nested more than %d levels deep", maxSavepoints)
	}
	outermost := asynchronous && len(st.savepoints) == 0
	if outermost && !st.started { // a pending restore is such a write
		if err := st.begin(); err != nil {
			return err
		}
	}
	if outermost {
		st.Commit()
	}
	if err := st.beginWrite(ctx); err != nil {
		return err
	}
	if err := st.exec(ctx, "SAVEPOINT _cf_savepoint"); err != nil {
		return err
	}
	st.savepoints, st.explicit = append(st.savepoints, st.alarm), st.explicit || outermost
	st.noteWrite() // the loss of the savepoint must not go unnoticed
	return nil
}

// End finishes the innermost transaction. The writes that it keeps become part of the enclosing or the implicit one.
func (st *Storage) End(ctx context.Context, keep bool) error {
	if err := context.Cause(st.ctx); err != nil {
		return err
	}
	last := len(st.savepoints) - 1
	if last < 0 {
		return errors.New("no transaction is open")
	}
	if err := st.direct(ctx, func(d sqlrun.Direct) {
		if !keep {
			d.Exec("ROLLBACK TO _cf_savepoint", nil)
		}
		d.Exec("RELEASE _cf_savepoint", nil)
	}); err != nil {
		return st.broken(err)
	}
	if !keep {
		st.alarm = st.savepoints[last]
		st.values.forget()
	}
	st.savepoints, st.explicit = st.savepoints[:last], st.explicit && last > 0
	st.noteWrite()
	return nil
}

// DeleteAll deletes all keys and tables with their history. Unless it keeps an alarm, nothing remains of the object.
func (st *Storage) DeleteAll(ctx context.Context, keepAlarm bool) error {
	if len(st.savepoints) > 0 {
		return errors.New("cannot call deleteAll() within a transaction")
	}
	if err := st.begin(); err != nil {
		return err
	}
	if st.session.InTransaction() {
		if err := st.exec(ctx, "ROLLBACK"); err != nil {
			return st.broken(err)
		}
	}
	if err := st.file.Truncate(0); err != nil {
		return st.broken(err)
	}
	st.noteWrite()
	st.renewSession()
	if keepAlarm {
		return nil
	}
	return st.SetAlarm(0)
}

// renewSession drops all caches, after the pages have changed without SQLite.
func (st *Storage) renewSession() {
	st.values.forget()
	st.session = st.term.service.newSession(st.ref, st.file)
}
