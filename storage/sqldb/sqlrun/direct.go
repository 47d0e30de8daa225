package sqlrun

import (
	"fmt"

	"github.com/ncruces/go-sqlite3"
)

// Direct runs the node's own statements during a Call, without JSON and without the restrictions on clients.
type Direct struct{ r *run }

// Row is the current row of a statement.
type Row struct{ stmt *sqlite3.Stmt }

// Bytes returns a column, which is valid until the next row.
func (r Row) Bytes(column int) []byte { return r.stmt.ColumnRawText(column) }

// Int returns a column.
func (r Row) Int(column int) int64 { return r.stmt.ColumnInt64(column) }

// Exec runs a statement, and reports whether the call is still without an error. The statement stays prepared, so its text
// must be one of a few constants. The arguments are int64, string or []byte. each, which may be nil, is called for every row
// until it returns false.
func (d Direct) Exec(sql string, each func(Row) bool, args ...any) bool {
	r, c := d.r, d.r.conn
	if !r.ok() {
		return false
	}
	c.trusted = true
	defer func() { c.trusted = false }()
	var err error
	stmt := c.own[sql]
	if stmt == nil {
		r.stepping = true
		if stmt, _, err = c.sqlite.Prepare(sql); err == nil {
			c.own[sql] = stmt
		}
	}
	for i := 0; i < len(args) && err == nil; i++ {
		err = bindValue(stmt, i+1, args[i], false)
	}
	if err == nil {
		for r.next(stmt) && (each == nil || each(Row{stmt})) {
		}
		err = stmt.Err()
	}
	if err != nil {
		r.fail(err, 0)
	}
	if stmt != nil && !r.out.Discarded {
		_ = stmt.Reset() // repeats the error
		_ = stmt.ClearBindings()
	}
	return r.ok()
}

// Reserve waits for the memory of a result that has reached a size. If it returns false, the call has failed.
func (d Direct) Reserve(bytes int) bool { return d.r.reserveOrAbort(bytes) }

// Changes returns the number of rows that the last statement has changed.
func (d Direct) Changes() int64 { return d.r.conn.sqlite.Changes() }

// adopt prepares the connection for the call's database, of which it must remember nothing if it last served another.
func (r *run) adopt() {
	c := r.conn
	if !c.stale && (r.call.MaxPages == 0 || r.call.MaxPages == c.maxPages) {
		return
	}
	c.trusted = true
	var err error
	if c.stale {
		if err = c.sqlite.ReleaseMemory(); err == nil {
			err = c.sqlite.Exec("PRAGMA writable_schema = RESET")
		}
	}
	if err == nil && r.call.MaxPages != 0 { // SQLite raises it to the size of a larger database
		err = c.sqlite.Exec(fmt.Sprintf("PRAGMA max_page_count = %d", r.call.MaxPages))
	}
	c.trusted, c.stale, c.maxPages = false, false, r.call.MaxPages
	if err != nil {
		r.fail(err, 0)
		r.out.Discarded = true
	}
}
