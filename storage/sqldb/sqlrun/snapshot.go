package sqlrun

import (
	"errors"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// BEGIN DEFERRED behaves as on a file in WAL mode. Its first read takes a snapshot. Its first write waits
// for the lock only if nothing has been read. Otherwise that write fails at once with SQLITE_BUSY if another transaction has
// the lock or has committed since, and the transaction stays open.

// opensSnapshot reports whether the call begins a deferred transaction and writes nothing. A script that also writes takes the
// lock first, which spares it the SQLITE_BUSY.
func (c *Call) opensSnapshot() bool {
	traits := c.Traits()
	return !c.Object && traits.Defers && !traits.Locks
}

func (r *run) needsLock(p *prepared) bool {
	if !p.needsLock || r.call.Object {
		return p.needsLock
	}

	begins := p.verb == "SAVEPOINT" || p.verb == "BEGIN"
	nests := begins && p.stmt.ReadOnly() && !r.conn.sqlite.GetAutocommit()
	return !p.defers && !nests
}

// hasRead reports whether SQLite's transaction depends on the file's snapshot.
func (c *conn) hasRead() bool { return c.sqlite.TxnState("main") != sqlite3.TXN_NONE }

// upgrade takes the write lock within a deferred transaction.
func (r *run) upgrade() {
	if !r.conn.hasRead() {
		if !r.restart(true) && errors.Is(r.out.Cause, pagedb.ErrBusy) {
			r.out.Cause, r.out.Discarded = nil, false
		}
		return
	}
	switch err := r.file.Reserve(); {
	case err == nil:
		r.locked = true
	case errors.Is(err, pagedb.ErrBusy):
		r.out.Error = FileError(err)
	default:
		r.out.Cause = err
		r.abort(FileError(err))
	}
}

// reserveSnapshot waits for a place among the function's snapshots. Each keeps a connection, so they must leave some to writers.
func (r *run) reserveSnapshot() *sqlapi.Error {
	timeout := time.NewTimer(connectionWait)
	defer timeout.Stop()
	for {
		changed := r.pool.tryReserveSnapshot(r.key.Function)
		if changed == nil {
			r.snapshotPlace = true
			return nil
		}
		select {
		case <-changed:
			continue
		case <-timeout.C:
		case <-r.ctx.Done():
		}
		return sqlapi.Errorf(sqlapi.CodeBusy, sqlapi.Unavailable, "database is locked: %d deferred transactions of %s are open: end them sooner",
			r.pool.maxSnapshots(), r.key.Function)
	}
}

// releaseSnapshot gives the Session's place back, unless its transaction is still open.
func (s *Session) releaseSnapshot() {
	if !s.snapshotPlace || s.inTransaction {
		return
	}
	s.snapshotPlace = false
	p := s.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.snapshots[s.key.Function]--
	if p.snapshots[s.key.Function] == 0 {
		delete(p.snapshots, s.key.Function)
	}
	p.notifyLocked()
}

// maxSnapshots is three quarters of a function's connections.
func (p *Pool) maxSnapshots() int { return max(1, p.cfg.Connections/4*3/4) }

// tryReserveSnapshot returns nil if it has succeeded, or else a channel that is closed when it may.
func (p *Pool) tryReserveSnapshot(function string) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.snapshots[function] < p.maxSnapshots() {
		p.snapshots[function]++
		return nil
	}
	return p.nextChangeLocked()
}
