package store

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"syscall"

	"github.com/ncruces/go-sqlite3"
)

const setBusyTimeout = "PRAGMA busy_timeout = 10000"

// conn is a SQLite connection with its prepared statements. One goroutine uses it at a time.
type conn struct {
	sqlite     *sqlite3.Conn
	statements map[string]*sqlite3.Stmt
	log        *walChecksums // nil if damage to the write-ahead log is accepted
	durable    bool
	broken     bool // a statement failed, so the connection is not reused

	zeroesPages bool // see zeroFreedPages

	settings       Settings // the last ones read
	settingsRecord string   // their stored form; "" before the first read
}

func (db *DB) connect() (_ *conn, err error) {
	path := filepath.Join(db.dir, fileName)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	sqlite, err := openUnmapped(path)
	if err != nil {
		return nil, classify(err)
	}
	c := &conn{sqlite: sqlite, statements: map[string]*sqlite3.Stmt{}}
	// The write-ahead log and its index stay on the disk when the connection closes. Otherwise an idle database could not
	// be opened for reading once the disk is full.
	if _, err := sqlite.FileControl("main", sqlite3.FCNTL_PERSIST_WAL, true); err != nil {
		c.close()
		return nil, classify(err)
	}
	err = classify(sqlite.Exec(setBusyTimeout + "; PRAGMA secure_delete = FAST; PRAGMA synchronous = NORMAL; PRAGMA journal_size_limit = 8388608; PRAGMA temp_store = MEMORY"))
	if err == nil {
		err = c.transact("BEGIN", checkFormat)
	}
	if err == nil {
		err = db.commits.verify(c, db.dir)
	}
	if err != nil || db.commits.acceptLoss.Load() {
		// A checkpoint would erase the rest of a damaged log, which is the evidence of the damage.
		_, _ = sqlite.Config(sqlite3.DBCONFIG_NO_CKPT_ON_CLOSE, true) // fails only for an unknown option
	} else {
		c.log = checksumsOf(sqlite)
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// connectWriter requires db.writing.
func (db *DB) connectWriter() (*conn, error) {
	c, err := db.connect()
	if err != nil {
		return nil, err
	}
	if err := c.transact("BEGIN", func(tx *Tx) error {
		if tx.MayHaveTenants() {
			tx.zeroFreedPages()
		}
		return nil
	}); err != nil {
		c.close()
		return nil, err
	}
	db.spotless = db.spotless && c.zeroesPages
	return c, nil
}

// checkFormat also detects a flipped bit in the file header, which would silently turn checksums off.
func checkFormat(tx *Tx) error {
	version, checksums := tx.queryInt("PRAGMA user_version"), tx.queryInt("PRAGMA checksum_verification")
	switch {
	case tx.err != nil:
		return tx.err
	case checksums != 1 || version == 0:
		return fmt.Errorf("%w: invalid file header", ErrDamaged)
	case version > undoFormatVersion:
		return fmt.Errorf("the database has format %d, but this release reads format %d: upgrade the node", version, undoFormatVersion)
	}
	return nil
}

func (c *conn) close() {
	defer func() {
		if recover() != nil { // after a panic, Close bypasses SQLite and only releases the files and their locks
			_ = c.sqlite.Close()
		}
	}()
	for _, s := range c.statements {
		_ = s.Close() // repeats the statement's last error
	}
	_ = c.sqlite.Close() // a failed checkpoint leaves the write-ahead log, which the next connection replays
}

func (c *conn) setDurable(durable bool) error {
	if durable == c.durable {
		return nil
	}
	c.durable = durable
	if durable {
		return classify(c.sqlite.Exec("PRAGMA synchronous = FULL"))
	}
	return classify(c.sqlite.Exec("PRAGMA synchronous = NORMAL"))
}

func (c *conn) begin(statement string) (*Tx, error) {
	c.broken = true // until the transaction has ended cleanly
	if c.log != nil && c.log.damaged.Load() {
		return nil, fmt.Errorf("%w: a page in its write-ahead log has a wrong checksum", ErrDamaged)
	}
	tx := &Tx{conn: c}
	tx.exec(statement)
	return tx, tx.err
}

func (c *conn) transact(begin string, f func(*Tx) error) error {
	tx, err := c.begin(begin)
	if err != nil {
		return err
	}
	if err = f(tx); err != nil {
		tx.exec("ROLLBACK")
	} else {
		tx.flushBuckets()
		tx.exec("COMMIT")
	}
	if c.broken = tx.err != nil; c.broken {
		return tx.err // f worked with incomplete results, so its own error is secondary
	}
	return err
}

// Tx is a transaction. Its methods return no errors: after a statement fails, all later ones do nothing and return zero
// values, and Update or View returns the error. Results must not be used before then, unless Err is nil.
type Tx struct {
	conn     *conn
	err      error
	buckets  map[string]*Bucket // loaded in this transaction, by name
	settings *Settings

	deletedData bool // see DeletedData
}

// Err returns the first error in the transaction.
func (tx *Tx) Err() error { return tx.err }

func (tx *Tx) fail(err error) {
	if tx.err == nil && err != nil {
		tx.err = classify(err)
	}
}

// prepare returns a statement with its arguments bound, or nil after an error.
func (tx *Tx) prepare(sql string, args []any) *sqlite3.Stmt {
	if tx.err != nil {
		return nil
	}
	s := tx.conn.statements[sql]
	if s == nil {
		var err error
		if s, _, err = tx.conn.sqlite.Prepare(sql); err != nil {
			tx.fail(err)
			return nil
		}
		tx.conn.statements[sql] = s
	}
	for i, arg := range args {
		tx.fail(bind(s, i+1, arg))
	}
	if tx.err != nil {
		return nil
	}
	return s
}

func bind(s *sqlite3.Stmt, i int, arg any) error {
	switch v := arg.(type) {
	case nil:
		return s.BindNull(i)
	case bool:
		return s.BindBool(i, v)
	case int:
		return s.BindInt(i, v)
	case int64:
		return s.BindInt64(i, v)
	case uint64:
		return s.BindInt64(i, int64(v))
	case string:
		return s.BindText(i, v)
	case []byte:
		if len(v) == 0 {
			return s.BindZeroBlob(i, 0)
		}
		return s.BindBlob(i, v)
	}
	return fmt.Errorf("cannot bind a value of type %T", arg)
}

func (tx *Tx) exec(sql string, args ...any) {
	if s := tx.prepare(sql, args); s != nil {
		tx.fail(s.Exec())
	}
}

// query yields the statement once for each row. The same SQL must not run again inside the loop.
func (tx *Tx) query(sql string, args ...any) iter.Seq[*sqlite3.Stmt] {
	return func(yield func(*sqlite3.Stmt) bool) {
		s := tx.prepare(sql, args)
		if s == nil {
			return
		}
		for tx.err == nil && s.Step() && yield(s) {
		}
		tx.fail(s.Err())
		tx.fail(s.Reset())
	}
}

// queryInt returns the first column of the first row, or 0.
func (tx *Tx) queryInt(sql string, args ...any) int64 {
	for row := range tx.query(sql, args...) {
		return row.ColumnInt64(0)
	}
	return 0
}

// classify wraps ErrDamaged or ErrDiskFull around the SQLite errors that mean so.
func classify(err error) error {
	switch {
	case err == nil, errors.Is(err, ErrDamaged), errors.Is(err, ErrDiskFull):
		return err
	case errors.Is(err, sqlite3.CORRUPT), errors.Is(err, sqlite3.NOTADB), errors.Is(err, sqlite3.IOERR_DATA):
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	case errors.Is(err, sqlite3.FULL), errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w: %w", ErrDiskFull, err)
	}
	return err
}
