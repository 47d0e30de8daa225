package objectdb

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
)

var errTransactionInSQL = errors.New("to execute a transaction, use storage.transaction() or storage.transactionSync() instead of BEGIN or SAVEPOINT")

// Exec runs a script, and returns the result of its last statement. Values are converted as in D1, but blobs stay in base64.
func (st *Storage) Exec(ctx context.Context, script sqlapi.Statement) (*sqlapi.Result, error) {
	request := &sqlapi.Request{Statements: []sqlapi.Statement{script}, D1: true}
	traits := request.Traits()
	if traits.Controls {
		return nil, errTransactionInSQL
	}
	if err := st.begin(); err != nil {
		return nil, err
	}

	// A pragma that precedes the first write runs outside the transaction, where foreign_keys has an effect.
	if needsTransaction(traits, script.SQL) {
		if err := st.beginWrite(ctx); err != nil {
			return nil, err
		}
	}

	// The traits are only a guess from keywords. If SQLite needs to write after all, the script runs again.
	out, err := st.call(ctx, &sqlrun.Call{Request: request})
	if err == nil && out.NeedsWrite {
		traits.Writes = true
		if err = st.beginWrite(ctx); err == nil {
			out, err = st.call(ctx, &sqlrun.Call{Request: request})
		}
	}

	if traits.Writes && st.session.InTransaction() { // the statements before an error keep their effect
		st.noteWrite()
	}
	if err != nil {
		return nil, err
	}
	return &out.Results[0], nil
}

func needsTransaction(traits sqlapi.Traits, sql string) bool {
	if traits.Writes && traits.Verb != "PRAGMA" {
		return true
	}
	return traits.Pragma && strings.Contains(strings.ToLower(sql), "defer_foreign_keys")
}

// Size returns the bytes of the database, without its free pages.
func (st *Storage) Size(ctx context.Context) (size int64, err error) {
	if err := st.begin(); err != nil || st.isEmpty() {
		return 0, err
	}
	err = st.direct(ctx, func(d sqlrun.Direct) {
		d.Exec("SELECT page_count - freelist_count FROM pragma_page_count, pragma_freelist_count", func(row sqlrun.Row) bool {
			size = row.Int(0) * pagedb.PageSize
			return false
		})
	})
	return size, err
}

// A restore that waits for the object's next instance is the only row of a table, so it survives a failover.
const restoreTable = sqlrun.ReservedPrefix + "RESTORE"

// Bookmark returns the present state of the database, or an earlier one. It waits until all writes are durable, because
// later ones could otherwise become part of the same version. The version 0 stands for an empty database.
func (st *Storage) Bookmark(ctx context.Context, at *pagedb.Point) (b pagedb.Bookmark, err error) {
	if len(st.savepoints) > 0 {
		return b, errors.New("bookmarks cannot be used within a transaction")
	}
	if err := st.begin(); err != nil {
		return b, err
	}
	empty := st.isEmpty()
	st.Commit()
	if err := st.awaitWrites(ctx); err != nil {
		return b, err
	}
	b, err = pagedb.Position(st.term.group, st.ref.database())
	switch {
	case err != nil:
		return b, err
	case at != nil && at.Time.IsZero() && at.Bookmark == (pagedb.Bookmark{Number: b.Number}):
		return at.Bookmark, nil
	case at != nil && (!empty || at.Time.IsZero()):
		return st.file.Resolve(ctx, *at)
	case at != nil:
		return b, fmt.Errorf("%w: the object stores nothing", pagedb.ErrNoHistory)
	case empty:
		b.Version = 0
	}
	return b, nil
}

// RestoreAtNextStart has the object's next instance start with an earlier state. It returns the bookmark that undoes that.
func (st *Storage) RestoreAtNextStart(ctx context.Context, target pagedb.Bookmark) (undo pagedb.Bookmark, err error) {
	if _, err := st.Bookmark(ctx, &pagedb.Point{Bookmark: target}); err != nil {
		return undo, err
	}
	if undo, err = st.Bookmark(ctx, nil); err != nil {
		return undo, err
	}
	if err := st.beginWrite(ctx); err != nil {
		return undo, err
	}
	st.noteWrite()
	if err := st.direct(ctx, func(d sqlrun.Direct) {
		d.Exec("CREATE TABLE IF NOT EXISTS "+restoreTable+" (bookmark TEXT)", nil)
		d.Exec("REPLACE INTO "+restoreTable+" (rowid, bookmark) VALUES (1, ?)", nil, target.String())
	}); err != nil {
		return undo, st.broken(err)
	}
	st.Commit() // the usual next step is to abort the instance
	return undo, st.awaitWrites(ctx)
}

// RestoredAt returns when the data of the object's group was last restored, in Unix milliseconds, or 0.
func (st *Storage) RestoredAt() int64 { return st.term.group.Status().Settings.Restore.At }

func (st *Storage) awaitWrites(ctx context.Context) (err error) {
	st.guest.Await(func() { err = st.WriteTicket().Wait(ctx) })
	return err
}

// start runs in the instance's first transaction, and performs the restore that the previous instance has asked for.
func (st *Storage) start() error {
	if st.isEmpty() {
		return nil
	}

	var text string
	err := st.direct(st.ctx, func(d sqlrun.Direct) {
		if hasTable(d, restoreTable) {
			d.Exec("SELECT bookmark FROM "+restoreTable, func(row sqlrun.Row) bool { text = string(row.Bytes(0)); return false })
		}
	})
	if err != nil || text == "" {
		st.started = err == nil
		if err != nil {
			st.rollBack() // so that the next access starts again
		}
		return err
	}

	return st.restoreTo(text)
}

// restoreTo performs a pending restore and deletes the request for it. An invalid or expired bookmark cancels the restore with
// an error, but leaves the storage usable.
func (st *Storage) restoreTo(text string) error {
	target, failure := pagedb.ParseBookmark(text)
	if failure == nil && target.Version == 0 { // the bookmark of an empty database
		return st.DeleteAll(st.ctx, true)
	}

	if failure == nil {
		st.endTransaction()
		st.guest.Await(func() {
			failure = st.file.KeepUndoPoint(st.ctx)
			if failure == nil {
				_, _, failure = st.file.Restore(st.ctx, pagedb.Point{Bookmark: target})
			}
		})
		if failure != nil && !errors.Is(failure, pagedb.ErrNoHistory) {
			return st.broken(failure)
		}
		st.renewSession()
	}

	// The table remains after a failure, and in a state from between an earlier request and its restore.
	if err := st.beginWrite(st.ctx); err != nil {
		return st.broken(err)
	}
	st.noteWrite()
	if err := st.exec(st.ctx, "DROP TABLE IF EXISTS "+restoreTable); err != nil {
		return st.broken(err)
	}

	if failure != nil {
		return fmt.Errorf("the restore to bookmark %s was canceled: %w", text, failure)
	}
	return nil
}
