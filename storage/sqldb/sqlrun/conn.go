package sqlrun

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/ext/fts5"
	"github.com/ncruces/go-sqlite3/ext/rtree"
	"github.com/ncruces/go-sqlite3/vfs"

	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	maxConnMemory     = 64 << 20
	maxRowBytes       = sqlapi.MaxRowBytes
	maxStatementBytes = sqlapi.MaxStatementBytes
	maxPatternBytes   = 1000 // of LIKE and GLOB, whose time grows with the product of both lengths
	maxTriggerDepth   = 32

	maxCachedStatements     = 100
	maxCachedStatementBytes = 8 << 10
)

// conn is a SQLite connection. Its page cache, schema and prepared statements serve all clients of one database in turn.
type conn struct {
	pool      *Pool
	key       Key
	reserved  int64 // memory that counts against the pool's; guarded by the pool's mu
	idleSince time.Time

	sqlite  *sqlite3.Conn // nil until open
	memory  memory
	vfsName string
	cache   map[string]*prepared
	run     *run // the current call

	own      map[string]*sqlite3.Stmt // the statements of Direct, which clients must not find in cache
	trusted  bool                     // such a statement is being prepared or run
	stale    bool                     // the caches are from another database
	maxPages int64

	// These are set by the file system.
	page         [pagedb.PageSize]byte
	committed    bool // SQLite has finished a commit
	sawEmptyFile bool // see hasLeftEmptyFile
	fileError    error
	scratchBytes int64

	// These are set by the authorizer.
	settings          map[string]int // as State.Pragmas
	settingsChanged   bool
	defersForeignKeys bool
	hasTemporary      bool
	vacuuming         bool
	denial            string // why the last statement was refused
	substitute        string // a query that answers the pragma that was just ignored
}

// prepared is a prepared statement.
type prepared struct {
	stmt          *sqlite3.Stmt // nil if the text has no statement
	length        int           // of its text
	verb          string
	needsLock     bool
	defers        bool // it is BEGIN DEFERRED
	changesRows   bool
	changesSchema bool
	cached        bool
}

func (c *conn) open() (err error) {
	c.vfsName = "perigee-sql-" + strconv.FormatUint(lastVFSNumber.Add(1), 10)
	vfs.Register(c.vfsName, &fileSystem{conn: c})
	db, err := sqlite3.OpenContext(sqlite3.WithMaxMemory(context.Background(), maxConnMemory), "file:main?vfs="+c.vfsName)
	if err != nil {
		return err
	}
	if c.memory, err = memoryOf(db); err != nil {
		return errors.Join(err, db.Close())
	}
	c.sqlite, c.cache, c.own = db, map[string]*prepared{}, map[string]*sqlite3.Stmt{}
	db.Limit(sqlite3.LIMIT_LENGTH, maxRowBytes)
	db.Limit(sqlite3.LIMIT_SQL_LENGTH, maxStatementBytes)
	db.Limit(sqlite3.LIMIT_LIKE_PATTERN_LENGTH, maxPatternBytes)
	db.Limit(sqlite3.LIMIT_TRIGGER_DEPTH, maxTriggerDepth)
	db.Limit(sqlite3.LIMIT_ATTACHED, 0)
	// The schema is trusted, because no function has an effect outside the database.
	for _, option := range []sqlite3.DBConfig{sqlite3.DBCONFIG_DEFENSIVE, sqlite3.DBCONFIG_DQS_DML, sqlite3.DBCONFIG_DQS_DDL, sqlite3.DBCONFIG_TRUSTED_SCHEMA} {
		if _, err := db.Config(option, true); err != nil {
			return fmt.Errorf("set option %d: %w", option, err)
		}
	}
	// SQLite's own counters would include the statements of other clients.
	counter := func(name string, value func(*run) int64) error {
		return db.CreateFunction(name, 0, sqlite3.INNOCUOUS, func(ctx sqlite3.Context, _ ...sqlite3.Value) { ctx.ResultInt64(value(c.run)) })
	}
	err = errors.Join(fts5.Register(db), rtree.Register(db), counter("changes", (*run).changes), counter("total_changes", (*run).totalChanges), db.SetAuthorizer(c.authorize))
	db.SetInterrupt(interrupter{context.Background(), c})
	return err
}

// close frees the connection in any state. It never enters SQLite, which may have trapped.
func (c *conn) close() {
	if c.memory.owner != nil {
		_ = c.memory.owner.Close() // scratch files have nothing to lose
	}
	vfs.Unregister(c.vfsName)
}

// prepare returns the first statement of a script. After an error, its length is that of the text that SQLite was given.
func (c *conn) prepare(script string) (*prepared, error) {
	mayCache := !c.run.call.Describe // a cached statement learns of a new schema only when it runs
	if mayCache && len(script) <= maxCachedStatementBytes && c.cache[script] != nil {
		return c.cache[script], nil
	}

	text := script[:sqlapi.StatementEnd(script)] // the library copies all of its argument
	p := &prepared{length: len(text)}
	if len(text) > maxStatementBytes {
		return p, sqlite3.TOOBIG
	}
	if cached := c.cache[text]; mayCache && cached != nil {
		return cached, nil
	}

	text = strings.Clone(text) // the statement keeps it, and must not keep a large script alive
	c.denial, c.substitute = "", ""
	c.run.out.Fuel += int64(len(text)) * fuelPerSQLByte
	c.run.stepping = true // the meter's next check costs one step instead of a tick of 1,000 instructions
	stmt, tail, err := c.sqlite.Prepare(text)

	// The library is built without the grammar for UPDATE and DELETE with a LIMIT, which D1 accepts.
	if errors.Is(err, sqlite3.ERROR) {
		if change := sqlapi.ParseLimitedChange(text); change != nil {
			return p, c.prepareLimitAsSubquery(p, change)
		}
	}
	if err != nil || stmt == nil {
		return p, err
	}

	// Traits judges by keywords alone, so SQLite's own verdict is consulted too.
	var traits sqlapi.Traits
	p.length -= len(tail)
	traits.Add(text[:p.length])
	if c.substitute != "" { // the statement is an ignored pragma, which this query answers instead
		_ = stmt.Close() // it has not run
		if stmt, _, err = c.sqlite.Prepare(c.substitute); err != nil {
			return p, err
		}
	}

	p.stmt, p.verb, p.needsLock = stmt, traits.Verb, traits.Writes || !stmt.ReadOnly()
	p.defers = traits.Defers
	switch p.verb {
	case "INSERT", "REPLACE", "UPDATE", "DELETE", "WITH":
		p.changesRows = !stmt.ReadOnly()
	case "CREATE", "DROP", "ALTER":
		p.changesSchema = true
		return p, nil
	case "PRAGMA", "EXPLAIN": // they do their work while they are prepared
		return p, nil
	}

	p.cached = mayCache && tail == "" && len(text) <= maxCachedStatementBytes
	if p.cached {
		c.makeRoomInCache()
		c.cache[text] = p
	}
	return p, nil
}

func (c *conn) makeRoomInCache() {
	for text, p := range c.cache { // in random order
		if len(c.cache) < maxCachedStatements {
			return
		}
		_ = p.stmt.Close() // it was reset
		delete(c.cache, text)
	}
}

// release ends the use of a statement. The errors repeat that of its last step.
func (c *conn) release(p *prepared) {
	if !p.cached {
		_ = p.stmt.Close()
		return
	}
	_ = p.stmt.Reset()
	_ = p.stmt.ClearBindings()
}

// exec runs a statement without parameters or results.
func (c *conn) exec(sql string) error {
	p, err := c.prepare(sql)
	if err != nil {
		return err
	}
	c.run.stepping = true
	err = p.stmt.Exec()
	c.release(p)
	return err
}
