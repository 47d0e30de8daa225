package sqlrun

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// run is one Call in progress.
type run struct {
	*Session
	ctx  context.Context
	call *Call
	out  *Outcome
	meter

	resultBytes    int
	partsBytes     int   // the finished parts of the current result
	reservedBytes  int   // see reserveOrAbort
	totalAtStart   int64 // the connection's total changes before the call
	hasChangedRows bool  // a statement of this call has set the connection's changes()
	unstarted      bool  // the call leaves a deferred transaction that has neither read nor written
	snapshotEnded  bool  // the file still has the snapshot of a transaction that has ended
}

// guarded is the only way into SQLite. It turns a trap into an error, and reports whether a transaction is left open.
func (r *run) guarded() (inTransaction bool) {
	c := r.conn
	c.run = r
	r.startMeter()

	// A hard stop makes SQLite's memory inaccessible. The resulting fault must be a panic, so that it can be recovered.
	disarm := func() bool { return false }
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		trap := recover()
		stopped := disarm()
		r.stopMeter()
		c.run = nil
		r.noteAbnormalEnd(trap, stopped, inTransaction)
	}()

	if c.sqlite == nil {
		if err := c.open(); err != nil {
			r.abort(sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.Unavailable, "open the database: %v", err))
			return false
		}
	}

	r.pool.raiseMemoryLimit(c) // stopMeter returns the unused part

	// The hard stop comes shortly after the context ends, unless SQLite has returned by then.
	disarm = c.memory.armHardStop(r.ctx)

	// The connection serves many clients in turn, so each call brings its own state.
	r.totalAtStart = c.sqlite.TotalChanges()
	c.sqlite.SetLastInsertRowID(r.call.State.LastRowID)
	r.adopt() // the connection may last have served another database
	r.applySettings(r.call.State.Pragmas)

	if r.call.Direct == nil {
		r.statements()
	} else if r.ok() {
		r.call.Direct(Direct{r}) // the node's own statements, to which the restrictions on clients do not apply
		r.settle()
	}
	if r.out.Discarded {
		// The connection is gone, and any open transaction with it.
		return false
	}

	inTransaction = !c.sqlite.GetAutocommit()
	r.unstarted = inTransaction && !r.locked && !c.hasRead() // such a transaction takes its snapshot at its first read
	if c.defersForeignKeys && !inTransaction {               // SQLite keeps it for the next transaction, which may be another client's
		r.internal("PRAGMA defer_foreign_keys = 0")
		c.defersForeignKeys = false
	}

	r.out.State = State{
		Pragmas:      c.settings,
		LastRowID:    c.sqlite.LastInsertRowID(),
		Changes:      r.changes(),
		TotalChanges: r.totalChanges(),
	}
	r.out.Size = int64(r.file.Pages()) * pagedb.PageSize
	return inTransaction
}

// noteAbnormalEnd has the connection discarded after a trap or a hard stop. It keeps the error of an earlier abort.
func (r *run) noteAbnormalEnd(trap any, stopped, inTransaction bool) {
	switch {
	case r.out.Error != nil && r.out.Discarded:
	case trap == nil && stopped: // just after the last statement
		r.out.Discarded = true
		if inTransaction {
			r.out.Error = r.interruption()
		}
	case stopped:
		r.abort(r.interruption())
	case trap != nil:
		r.abort(r.trapError(trap))
	}
}

// abort fails the call, and has the connection discarded.
func (r *run) abort(err *sqlapi.Error) { r.out.Error, r.out.Discarded = err, true }

func (r *run) trapError(trap any) *sqlapi.Error {
	text := fmt.Sprint(trap)
	switch {
	case !strings.Contains(text, "out of memory"):
		return sqlapi.Errorf(sqlapi.CodeError, sqlapi.Limit, "the statement is nested too deeply, or the database is corrupt (%.100s)", text)
	case r.conn.memory.limit() < maxConnMemory:
		return sqlapi.Errorf(sqlapi.CodeNoMem, sqlapi.Limit, "out of memory: other statements are using the node's memory for SQL, so try again later")
	}
	return sqlapi.Errorf(sqlapi.CodeNoMem, sqlapi.Limit, "out of memory: a statement may use %d MiB", maxConnMemory>>20)
}

func (r *run) changes() int64 {
	if r.hasChangedRows || r.conn.sqlite.TotalChanges() != r.totalAtStart {
		return r.conn.sqlite.Changes()
	}
	return r.call.State.Changes
}

func (r *run) totalChanges() int64 {
	return r.call.State.TotalChanges + r.conn.sqlite.TotalChanges() - r.totalAtStart
}

// statements runs all statements of the call, atomically if it asks for that.
func (r *run) statements() {
	db := r.conn.sqlite
	nested, traits := !db.GetAutocommit(), sqlapi.Traits{}
	if r.call.Atomic {
		traits = r.call.Traits()
	}

	// Reads share a snapshot anyway. D1 runs pragmas in a transaction, where some have no effect.
	needsTransaction := r.locked || nested || traits.Pragma

	// The D1 API may run BEGIN and COMMIT even in an atomic call, which is then not wrapped. SQLite cannot run VACUUM
	// in a transaction.
	allowsTransaction := !traits.Controls && traits.Verb != "VACUUM"
	wrap := r.call.Atomic && allowsTransaction && needsTransaction
	switch {
	case traits.Controls && !r.call.D1:
		r.out.Error = sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "an atomic call cannot begin or end a transaction")
		return
	case wrap && nested:
		r.internal("SAVEPOINT perigee_atomic")
	case wrap:
		r.internal("BEGIN")
	}

	if r.call.Describe {
		r.internal("SELECT 1 FROM sqlite_schema LIMIT 1") // loads the current schema
	}
	for i := 0; i < len(r.call.Statements) && r.ok(); i++ {
		r.script(&r.call.Statements[i])
		if r.out.Error != nil {
			r.out.Error.Statement = i
		}
	}

	if wrap && r.ok() {
		if nested {
			r.internal("RELEASE perigee_atomic")
		} else {
			r.internal("COMMIT")
		}
	}

	// A failed atomic call undoes its own statements, but not those of a transaction that was open before it.
	switch {
	case r.out.Discarded:
		return
	case r.ok() || !r.call.Atomic || db.GetAutocommit():
	case !nested:
		r.undo("ROLLBACK")
	case wrap:
		r.undo("ROLLBACK TO perigee_atomic")
		r.undo("RELEASE perigee_atomic")
	}
	r.settle()
}

func (r *run) ok() bool { return r.out.Error == nil && !r.out.NeedsWrite }

// undo runs a statement after an error. If that fails too, the connection is discarded.
func (r *run) undo(sql string) {
	if !r.out.Discarded && r.conn.exec(sql) != nil {
		r.out.Discarded = true
	}
}

// internal runs one of this package's own statements.
func (r *run) internal(sql string) {
	if r.out.Discarded {
		return
	}
	if err := r.conn.exec(sql); err != nil {
		r.fail(err, 0)
	}
}

// settle passes the end of SQLite's transaction on to the file.
func (r *run) settle() {
	c := r.conn
	if r.out.Discarded || !r.locked || !c.sqlite.GetAutocommit() {
		return
	}
	r.locked = false
	if !c.committed {
		r.file.Rollback()
		return
	}
	c.committed = false
	if err := r.file.Commit(); err != nil {
		r.out.Cause = err
		r.abort(FileError(err))
		return
	}
	r.out.Committed = true
}

// script runs the statements in one text.
func (r *run) script(s *sqlapi.Statement) {
	params, first := s.Params, len(r.out.Results)
	for at := 0; r.ok(); {
		token, skipped := sqlapi.FirstToken(s.SQL[at:])
		at += skipped
		if token == "" {
			break
		}
		if r.snapshotEnded && !r.restart(false) {
			break
		}
		start := at
		p, err := r.conn.prepare(s.SQL[at:])
		if err != nil {
			r.fail(err, at+p.length)
		} else {
			at += p.length
			next, _ := sqlapi.FirstToken(s.SQL[at:])
			params = r.statement(p, params, s.Named, next == "")
		}
		if r.out.Error != nil {
			r.out.Error.Start = start
		}
		if results := r.out.Results; !r.call.Each && len(results) == first+2 {
			last, earlier := results[first+1], results[first]
			last.TotalChanges, last.RowsRead = last.TotalChanges+earlier.TotalChanges, last.RowsRead+earlier.RowsRead
			last.Changed, last.DurationMS = last.Changed || earlier.Changed, last.DurationMS+earlier.DurationMS
			r.out.Results, r.resultBytes = append(results[:first], last), r.resultBytes-resultSize(&earlier)
		}
	}
	switch {
	case r.call.Each:
	case !r.ok():
		r.out.Results = r.out.Results[:first]
	case len(r.out.Results) == first:
		r.out.Results = append(r.out.Results, sqlapi.Result{Columns: []string{}, LastRowID: r.conn.sqlite.LastInsertRowID()})
	}
}

// statement runs a prepared statement, and returns the parameters that it has not used.
func (r *run) statement(p *prepared, params []json.RawMessage, named map[string]json.RawMessage, last bool) (rest []json.RawMessage) {
	c := r.conn
	if p.stmt == nil {
		return params
	}
	if r.call.Describe {
		r.describe(p.stmt)
	} else {
		rest = r.bind(p.stmt, params, named, last)
		if r.ok() && (!r.needsLock(p) || r.lock()) {
			inSnapshot := !r.locked && !c.sqlite.GetAutocommit()
			r.step(p)
			r.snapshotEnded = inSnapshot && !r.out.Discarded && c.sqlite.GetAutocommit()
		}
	}

	if r.out.Discarded {
		return nil
	}
	c.release(p)
	if c.settingsChanged {
		r.readSettings()
	}
	r.settle()
	return rest
}

// lock makes sure that the file has the write lock.
func (r *run) lock() bool {
	switch {
	case r.locked:
	case !r.call.Write:
		r.out.NeedsWrite = true
	case !r.call.Object && !r.conn.sqlite.GetAutocommit():
		r.upgrade()
	default: // an earlier statement of this call has committed
		r.restart(true)
	}
	return r.locked
}

// restart begins another transaction of the file, and reports whether it has succeeded.
func (r *run) restart(write bool) bool {
	r.stopMeter()
	r.end()
	r.out.Discarded, r.snapshotEnded = !r.begin(write), false
	r.startMeter()
	r.pool.raiseMemoryLimit(r.conn)
	return !r.out.Discarded
}

func (r *run) step(p *prepared) {
	c, stmt, began := r.conn, p.stmt, time.Now()
	totalBefore := c.sqlite.TotalChanges()
	if p.verb == "VACUUM" {
		if !r.call.Admin {
			r.out.Error = sqlapi.Errorf(sqlapi.CodeAuth, "", "not authorized: run VACUUM with `perigee sql`")
			return
		}
		c.allowVacuum(true)
	}
	result, count := r.rows(stmt)
	if r.out.Discarded {
		return
	}
	if p.verb == "VACUUM" {
		c.allowVacuum(false)
	}
	if err := stmt.Err(); err != nil {
		r.fail(err, 0)
		return
	}
	result.TotalChanges, result.LastRowID = c.sqlite.TotalChanges()-totalBefore, c.sqlite.LastInsertRowID()
	if p.changesRows {
		result.Changes, r.hasChangedRows = c.sqlite.Changes(), true
	}
	result.Changed = result.TotalChanges > 0 || p.changesSchema
	if scanned := int64(stmt.Status(sqlite3.STMTSTATUS_FULLSCAN_STEP, true)); scanned > 0 {
		count = max(count, scanned+1)
	}
	result.RowsRead, result.DurationMS = count, float64(time.Since(began).Microseconds())/1000
	r.resultBytes += resultSize(&result)
	r.out.Results = append(r.out.Results, result)
}

// fail records an error of SQLite. end is the offset in the script at which the text given to SQLite ends.
func (r *run) fail(err error, end int) {
	var code sqlite3.ExtendedErrorCode
	if !errors.As(err, &code) {
		code = sqlite3.ERROR.ExtendedCode()
	}
	switch fileErr := r.conn.fileError; {
	case fileErr == errScratchFull:
		r.abort(sqlapi.Errorf(sqlapi.CodeFull, sqlapi.Limit, "%v", fileErr))
		return
	case fileErr != nil:
		r.out.Cause = fileErr
		r.abort(FileError(fileErr))
		return
	case code.Code() == sqlite3.INTERRUPT:
		r.abort(r.interruption())
		return
	}
	e := sqlapi.Errorf(int(code), "", "%s", strings.TrimPrefix(strings.TrimPrefix(err.Error(), code.Error()+": "), "sqlite3: "))
	if detailed, ok := errors.AsType[*sqlite3.Error](err); ok && detailed.SQL() != "" && end > 0 {
		e.Offset = end - len(detailed.SQL())
	}
	switch code.Code() {
	case sqlite3.TOOBIG:
		e.Reason = sqlapi.Limit
		e.Message += fmt.Sprintf(": a value or a row may have %d MiB, and the text of a statement %d MiB: pass long values as parameters, and keep larger ones in a blob store",
			maxRowBytes>>20, maxStatementBytes>>20)
	case sqlite3.AUTH:
		e.Message = "not authorized"
		if !r.call.D1 && r.conn.denial != "" {
			e.Message += ": " + r.conn.denial
		}
	}
	r.out.Error = e
}
