// Package sql is a database/sql driver for the replicated SQLite databases that a function declares in perigee.toml.
//
//	import _ "github.com/perigee-edge/perigee/guest/sql"
//
//	db, err := sql.Open("perigee", "main") // [sql.main]
//
// The data source name is the name of a database or its file, optionally followed by options (see docs/data/sql.md).
// For the database of a tenant, see [Tenants].
// Statements run in the node's SQLite, so the module contains none. A transaction ends with the request that began it.
//
// The package sends its requests through http.DefaultTransport, which tests can replace. It imports no internal
// packages, because the build copies it into programs that import another SQLite driver.
package sql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"

	_ "github.com/perigee-edge/perigee/guest/outbound" // sets http.DefaultTransport
)

func init() { sql.Register("perigee", Driver{}) }

// Dialect selects whose defaults and conversions a Driver uses.
type Dialect int

// The dialects.
const (
	Perigee Dialect = iota // enforces foreign keys, and stores times in a format that SQLite's date functions read
	Mattn                  // github.com/mattn/go-sqlite3
	Modernc                // modernc.org/sqlite
)

// Driver implements driver.Driver. Its zero value is registered as "perigee".
type Driver struct {
	Dialect   Dialect
	WrapError func(*Error) error // converts the errors of SQLite to another type; nil = return them as they are
}

// Error is an error that SQLite or the node reported.
type Error struct {
	Message      string `json:"message"`
	Code         int    `json:"code"`          // SQLite's result code, such as 19 for SQLITE_CONSTRAINT
	ExtendedCode int    `json:"extended_code"` // such as 2067 for SQLITE_CONSTRAINT_UNIQUE

	// Reason is empty for an ordinary SQL error. After "unavailable", nothing has run and the statement can be repeated.
	// After "unknown_outcome", it may have been committed. After "transaction_lost", the transaction was rolled back.
	// The other reasons are "invalid", "forbidden", "not_found", "conflict" and "limit".
	Reason string `json:"reason"`
}

// Error returns the message.
func (e *Error) Error() string { return e.Message }

// connections counts the connections, to give each a name.
var connections atomic.Uint64

func newConnectionName() string { return strconv.FormatUint(connections.Add(1), 10) }

// Open implements driver.Driver.
func (d Driver) Open(dsn string) (driver.Conn, error) {
	o, err := parseDSN(dsn, d.Dialect)
	if err != nil {
		return nil, err
	}
	c := &conn{driver: d, options: o, name: newConnectionName()}
	if c.database, err = findDatabase(o.path); err != nil {
		return nil, err
	}

	host := c.database
	if declared, tenant, ok := strings.Cut(c.database, "/"); ok {
		host = tenant + "." + declared
	} else if o.jurisdiction != "" {
		return nil, fmt.Errorf("sql: cannot open %q: only the database of a tenant has a jurisdiction", o.path)
	}
	c.address = "http://" + host + hostSuffix + "/run" + jurisdictionQuery(o.jurisdiction)

	for _, pragma := range o.otherPragmas {
		if _, err := c.run(context.Background(), "PRAGMA "+pragma, nil, false); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// conn is a connection. The node forgets its state when the request ends, or when it has been unused for long, so it
// sends its pragmas with each call.
type conn struct {
	options
	driver         Driver
	database, name string
	address        string // the URL for statements
	inTransaction  bool
	inSnapshot     bool   // the transaction does not have the write lock
	owner          string // see noteOwner
	discard        bool   // the connection's state on the node is unknown, or its transaction was lost
}

// ExecContext implements driver.ExecerContext.
func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	c.unpark()
	defer c.noteOwner(c.inTransaction)
	r, err := c.run(ctx, query, args, false)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// QueryContext implements driver.QueryerContext.
func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	c.unpark()
	defer c.noteOwner(c.inTransaction)
	r, err := c.run(ctx, query, args, true)
	if err != nil {
		return nil, err
	}
	return newRows(r, &c.options), nil
}

// Ping implements driver.Pinger.
func (c *conn) Ping(ctx context.Context) error {
	_, err := c.run(ctx, "SELECT 1", nil, false)
	return err
}

// Prepare implements driver.Conn. The node caches compiled statements, and reports a syntax error when one first runs.
func (c *conn) Prepare(query string) (driver.Stmt, error) { return &statement{c, query}, nil }

// Begin implements driver.Conn.
func (c *conn) Begin() (driver.Tx, error) { return c.BeginTx(context.Background(), driver.TxOptions{}) }

// BeginTx implements driver.ConnBeginTx. Transactions are serializable, which satisfies every isolation level. One that
// is ReadOnly reads a snapshot instead of taking the write lock.
func (c *conn) BeginTx(ctx context.Context, o driver.TxOptions) (driver.Tx, error) {
	begin := "BEGIN"
	if o.ReadOnly {
		begin = beginDeferred
	}
	if _, err := c.run(ctx, begin, nil, false); err != nil {
		return nil, err
	}
	return transaction{c}, nil
}

// IsValid implements driver.Validator. It is called whenever the connection returns to the pool.
func (c *conn) IsValid() bool {
	if !c.discard {
		c.park()
	}
	return !c.discard
}

// Close implements driver.Conn. It releases the write lock, which other requests may be waiting for.
func (c *conn) Close() error {
	if c.inTransaction || c.discard {
		_ = transaction{c}.Rollback() // there may be no transaction, and the end of the request rolls back too
	}
	return nil
}

type transaction struct{ c *conn }

// Commit implements driver.Tx. SQLite keeps a transaction open if a deferred constraint fails, but database/sql does not.
func (t transaction) Commit() error {
	_, err := t.c.run(context.Background(), "COMMIT", nil, false)
	if err != nil && t.c.inTransaction {
		t.c.discard = t.Rollback() != nil || t.c.discard
	}
	return err
}

// Rollback implements driver.Tx.
func (t transaction) Rollback() error {
	_, err := t.c.run(context.Background(), "ROLLBACK", nil, false)
	return err
}

type statement struct {
	c     *conn
	query string
}

func (*statement) Close() error  { return nil }
func (*statement) NumInput() int { return -1 } // the node checks the number of arguments

func (s *statement) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.c.ExecContext(ctx, s.query, args)
}

func (s *statement) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.c.QueryContext(ctx, s.query, args)
}

func (s *statement) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), positional(args))
}

func (s *statement) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), positional(args))
}

func positional(args []driver.Value) []driver.NamedValue {
	named := make([]driver.NamedValue, len(args))
	for i, v := range args {
		named[i] = driver.NamedValue{Ordinal: i + 1, Value: v}
	}
	return named
}

// run executes the statements of a query and returns the result of the last one.
func (c *conn) run(ctx context.Context, query string, args []driver.NamedValue, wantTypes bool) (*result, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	s, err := c.bind(query, args)
	if err != nil {
		return nil, err
	}
	release, err := c.awaitPlace(ctx, query)
	if err != nil {
		return nil, err
	}
	defer release()
	answer, reached, err := post(ctx, c.address, request{
		Statement:   s,
		Connection:  c.name,
		Transaction: c.inTransaction,
		Pragmas:     c.pragmas,
		Types:       wantTypes,
	})
	if err != nil {
		c.discard = true
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, fmt.Errorf("sql %s: %w", c.database, err)
	}
	if reached {
		c.inTransaction, c.inSnapshot, c.pragmas = answer.Transaction, answer.Snapshot, answer.Pragmas
	}
	if e := answer.Error; e != nil {
		c.discard = c.discard || e.Reason == "transaction_lost" || e.Reason == "unknown_outcome"
		if e.ExtendedCode == 0 {
			e.ExtendedCode = e.Code
		}
		if c.driver.WrapError != nil {
			return nil, c.driver.WrapError(e)
		}
		return nil, e
	}
	if len(answer.Results) == 0 { // the query has only comments
		return &result{}, nil
	}
	return &answer.Results[0], nil
}
