// Package store keeps one function's buckets, queues, SQL databases, objects and Raft log in one SQLite database.
//
// All changes to the data are Commands. Applying a Command is deterministic: it uses no clock, randomness or local
// limit, so replicas that apply the same Commands in the same order have the same contents. The log is in the same file,
// so one transaction appends new entries and applies committed ones, and a crash cannot separate the two.
//
// A database is a directory that holds state.db and its write-ahead log, which allows both to be renamed atomically.
// Every page has a checksum, and the loss of a synced commit is detected (commits.go). A timer closes idle
// connections, and a short-lived goroutine empties a write-ahead log that has grown (wallimit.go).
package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

const (
	fileName      = "state.db"
	formatVersion = 1 // stored as PRAGMA user_version
	// extendedFormatVersion marks a file that uses an Extension, so that earlier releases refuse it.
	extendedFormatVersion = 2
	// undoFormatVersion marks a file that uses Undo or a later extension.
	undoFormatVersion = 3

	// A connection takes about 0.5 MiB and 0.5 ms to open, so an idle database keeps none.
	idleTimeout = 5 * time.Second
	// Until then it keeps a reader for each core, and at least this many, because readers also wait for the disk.
	minIdleReaders = 4
)

// An entry's position is its bucket's ID in the high bits and a per-bucket counter in the low bits, so the table is
// ordered by bucket and then by write order without another index.
const schema = `
CREATE TABLE meta (name TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE log (position INTEGER PRIMARY KEY, term INTEGER NOT NULL, type INTEGER NOT NULL, data BLOB NOT NULL);
CREATE TABLE requests (id BLOB PRIMARY KEY, result BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE buckets (
	id INTEGER PRIMARY KEY, name TEXT UNIQUE, label TEXT NOT NULL, created INTEGER NOT NULL, removed INTEGER NOT NULL,
	max_age INTEGER NOT NULL, max_size INTEGER NOT NULL, history INTEGER NOT NULL, tombstone_age INTEGER NOT NULL,
	counted INTEGER NOT NULL, next INTEGER NOT NULL, keys INTEGER NOT NULL, bytes INTEGER NOT NULL);
CREATE TABLE counts (bucket INTEGER, prefix BLOB, keys INTEGER NOT NULL, PRIMARY KEY (bucket, prefix)) WITHOUT ROWID;
CREATE TABLE entries (
	position INTEGER PRIMARY KEY, bucket INTEGER NOT NULL, key BLOB NOT NULL, flags INTEGER NOT NULL,
	number INTEGER NOT NULL, seq INTEGER NOT NULL, time INTEGER NOT NULL, expires INTEGER,
	type BLOB NOT NULL, value BLOB NOT NULL);
CREATE INDEX by_key ON entries (bucket, key);
CREATE INDEX by_expiry ON entries (expires) WHERE expires IS NOT NULL;
CREATE INDEX deleted_history ON entries (position) WHERE flags & 8;
`

var (
	// ErrDamaged means that the file is corrupt. Trying again does not help.
	ErrDamaged = errors.New("the database is damaged")
	// ErrDiskFull means that a transaction was rolled back for lack of space.
	ErrDiskFull = errors.New("the disk is full")
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("the database is closed")
)

// DB is one function's database. Its methods are safe for concurrent use.
type DB struct {
	dir            string
	commits        commits
	wal            walLimiter
	maxIdleReaders int

	// writing has a value during Update, and is taken before mu. It is not a mutex because SQLite sleeps while the file is
	// locked, and testing/synctest stops its clock while a goroutine waits for a mutex.
	writing chan struct{}
	writer  *conn
	// spotless means that the file was rewritten, and that every page which was freed since then has been overwritten.
	spotless bool

	mu      sync.Mutex          // guards the fields below
	readers []*conn             // idle connections
	reading map[*conn]time.Time // the other readers, and when their transactions began
	used    bool                // a transaction has run since the timer was set
	timer   *time.Timer
	closed  bool
}

// Create makes an empty database in a new directory. The caller syncs the parent directory.
func Create(dir string) (*DB, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	if err := initialize(filepath.Join(dir, fileName)); err != nil {
		return nil, errors.Join(fmt.Errorf("create a database in %s: %w", dir, classify(err)), os.RemoveAll(dir))
	}
	return Open(dir), nil
}

func initialize(path string) (err error) {
	c, err := sqlite3.OpenFlags(path, sqlite3.OPEN_READWRITE|sqlite3.OPEN_CREATE)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	// Nothing is synced here: the database has no contents to lose before its first durable transaction.
	if err := c.Exec("PRAGMA synchronous = OFF; PRAGMA auto_vacuum = INCREMENTAL"); err != nil {
		return err
	}
	if err := c.EnableChecksums("main"); err != nil {
		return err
	}
	if err := c.Exec(fmt.Sprintf("BEGIN; %s PRAGMA user_version = %d; COMMIT; PRAGMA journal_mode = WAL", schema, formatVersion)); err != nil {
		return err
	}
	return errors.Join(osfile.Sync(path), osfile.Sync(filepath.Dir(path)))
}

// Open returns the database in dir. It opens no file, so errors surface in the first transaction.
func Open(dir string) *DB {
	return &DB{
		dir:            dir,
		maxIdleReaders: max(minIdleReaders, runtime.GOMAXPROCS(0)),
		writing:        make(chan struct{}, 1),
		reading:        map[*conn]time.Time{},
	}
}

// Dir returns the database's directory.
func (db *DB) Dir() string { return db.dir }

// SyncMode says whether Update waits for the disk.
type SyncMode int

const (
	// NoSync lets a power cut undo the transaction, but only together with all later ones.
	NoSync SyncMode = iota
	// Sync makes the transaction and all earlier ones durable.
	Sync
)

// Update runs f in a write transaction, which is rolled back if f or any statement fails.
func (db *DB) Update(mode SyncMode, f func(*Tx) error) (err error) {
	db.writing <- struct{}{}
	defer func() { <-db.writing }()
	db.mu.Lock()
	err = db.markUsed()
	db.mu.Unlock()
	if err != nil {
		return err
	}
	if db.writer == nil {
		if db.writer, err = db.connectWriter(); err != nil {
			return err
		}
	}
	defer func() {
		if err != nil || db.writer.broken { // after a panic in f, closing releases the file's lock
			db.writer.close()
			db.writer = nil
		}
	}()
	if err := db.writer.setDurable(mode == Sync); err != nil {
		return err
	}
	if err := db.commits.write(db.writer, db.dir, f); err != nil {
		return err
	}

	if log := db.writer.log; log != nil {
		db.limitWAL(log.length.Load())
	}
	return nil
}

// View runs f in a read transaction, which sees one consistent state and does not block Update.
func (db *DB) View(f func(*Tx) error) error {
	c, err := db.reader()
	if err != nil {
		return err
	}
	defer db.releaseReader(c)
	return c.transact("BEGIN", f)
}

// Begin is View for a caller that cannot use a callback. The caller checks Tx.Err after each read, and must call end soon,
// because an open transaction keeps the write-ahead log from being emptied. Begin waits while that is being done, so slow
// reads that clients can repeat belong here and not in View.
func (db *DB) Begin() (tx *Tx, end func(), err error) {
	db.wal.awaitGap()

	c, err := db.reader()
	if err != nil {
		return nil, nil, err
	}
	if tx, err = c.begin("BEGIN"); err != nil {
		db.releaseReader(c)
		return nil, nil, err
	}
	return tx, func() {
		tx.exec("COMMIT")
		c.broken = tx.err != nil
		db.releaseReader(c)
	}, nil
}

func (db *DB) releaseReader(c *conn) {
	db.mu.Lock()
	delete(db.reading, c)
	keep := !c.broken && len(db.readers) < db.maxIdleReaders && db.markUsed() == nil
	if keep {
		db.readers = append(db.readers, c)
	}
	db.mu.Unlock()
	if !keep {
		c.close()
	}
}

func (db *DB) reader() (*conn, error) {
	db.mu.Lock()
	if n := len(db.readers); n > 0 && !db.closed {
		c := db.readers[n-1]
		db.readers = db.readers[:n-1]
		db.reading[c] = time.Now()
		db.mu.Unlock()
		return c, nil
	}
	db.mu.Unlock()
	return db.newReader()
}

func (db *DB) newReader() (*conn, error) {
	if db.isClosed() {
		return nil, ErrClosed
	}
	c, err := db.connect()
	if err != nil && db.isClosed() { // the directory may have been moved, which is not damage
		return nil, ErrClosed
	}
	if err != nil {
		return nil, err
	}

	db.mu.Lock()
	defer db.mu.Unlock()
	db.reading[c] = time.Now()
	return c, nil
}

func (db *DB) isClosed() bool {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.closed
}

// markUsed postpones closing the connections. It requires mu.
func (db *DB) markUsed() error {
	if db.closed {
		return ErrClosed
	}
	db.used = db.timer != nil
	if db.timer == nil {
		db.timer = time.AfterFunc(idleTimeout, db.closeIfIdle)
	}
	return nil
}

func (db *DB) closeIfIdle() {
	db.mu.Lock()
	used := db.used && db.timer != nil
	db.used = false
	if used {
		db.timer.Reset(idleTimeout)
	}
	db.mu.Unlock()
	if !used {
		db.Release()
	}
}

// Release closes the idle connections to free their memory. The next transaction opens a new one.
func (db *DB) Release() {
	db.writing <- struct{}{}
	defer func() { <-db.writing }()
	db.mu.Lock()
	readers := db.readers
	if db.timer != nil {
		db.timer.Stop()
	}
	db.readers, db.timer = nil, nil
	db.mu.Unlock()
	for _, c := range readers {
		c.close()
	}
	db.commits.closeFile()
	if db.writer != nil {
		db.writer.close()
		db.writer = nil
	}
}

// Close waits for a running Update and makes later transactions fail. A running View continues.
func (db *DB) Close() {
	db.mu.Lock()
	db.closed = true
	db.mu.Unlock()
	db.Release()
}

// Verify reads every page in use. It returns ErrDamaged if a checksum or the structure of a table is wrong.
func (db *DB) Verify() error {
	c, err := db.newReader() // a pooled connection might have a damaged page's earlier contents in its cache
	if err != nil {
		return err
	}
	defer func() {
		c.broken = true // so that verifying every database leaves no connections open
		db.releaseReader(c)
	}()
	return c.transact("BEGIN", func(tx *Tx) error {
		for row := range tx.query("PRAGMA quick_check(1)") {
			if text := row.ColumnText(0); text != "ok" {
				return fmt.Errorf("%w: %s", ErrDamaged, text)
			}
		}
		return nil
	})
}
