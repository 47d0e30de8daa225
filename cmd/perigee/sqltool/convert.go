package sqltool

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/ext/fts5"
	"github.com/ncruces/go-sqlite3/ext/rtree"
)

const (
	fileMagic      = "SQLite format 3\x00"
	encodingOffset = 56 // offset of the text encoding in the file header; 1 is UTF-8
	// localMemory lets a statement of a dump hold the largest row.
	localMemory = 1 << 30
)

// Converted describes the file that Convert has written.
type Converted struct {
	Tables  int
	Orphans int // rows whose foreign keys have no parent row
	// Unsupported describes the virtual tables and the triggers that need a module or a function that the nodes lack.
	Unsupported []string
}

// Convert writes a database with the page size of Perigee to the new file to. The source is a SQLite file, which may be
// in use, or a SQL dump. If path is "", the source is read from in. It fails unless SQLite's integrity check passes.
func Convert(ctx context.Context, path string, in io.Reader, to string) (Converted, error) {
	if path != "" {
		f, err := os.Open(path)
		if err != nil {
			return Converted{}, err
		}
		defer f.Close()
		if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
			path = "" // SQLite cannot open a pipe
		}
		in = f
	}
	source := bufio.NewReaderSize(in, 1<<20)
	header, _ := source.Peek(100) // the next read reports any error
	switch isFile := len(header) == 100 && string(header[:len(fileMagic)]) == fileMagic; {
	case !isFile:
		return loadDump(ctx, source, to)
	case binary.BigEndian.Uint32(header[encodingOffset:]) > 1:
		return Converted{}, errors.New("the database stores its text as UTF-16: import the output of `sqlite3 FILE .dump` instead")
	case path == "":
		path = to + ".source"
		if err := writeFile(path, source); err != nil {
			return Converted{}, err
		}
	}
	return copyDatabase(ctx, path, to)
}

func writeFile(path string, r io.Reader) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Close())
}

// withLocal opens a file on this machine with the extensions that the nodes have. parameters are those of a SQLite URI.
func withLocal(ctx context.Context, path, parameters string, use func(*sqlite3.Conn) error) (err error) {
	if path, err = filepath.Abs(path); err != nil {
		return err
	}
	defer func() {
		if cause := recover(); cause != nil { // this build of SQLite panics when it runs out of memory or stack
			err = fmt.Errorf("SQLite failed: %v", cause)
		}
	}()

	// With Path, a drive letter or the start of a relative path would become the host.
	escaped := (&url.URL{Path: filepath.ToSlash(path)}).EscapedPath()
	uri := url.URL{Scheme: "file", Opaque: escaped, RawQuery: parameters}
	c, err := sqlite3.OpenContext(sqlite3.WithMaxMemory(ctx, localMemory), uri.String())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	c.SetInterrupt(ctx)
	_, errDDL := c.Config(sqlite3.DBCONFIG_DQS_DDL, true)
	_, errDML := c.Config(sqlite3.DBCONFIG_DQS_DML, true)
	if err := errors.Join(errDDL, errDML, fts5.Register(c), rtree.Register(c)); err != nil {
		return err
	}
	err = use(c)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

func eachRow(c *sqlite3.Conn, sql string, f func(*sqlite3.Stmt) error) error {
	s, _, err := c.Prepare(sql)
	if err != nil {
		return err
	}
	defer s.Close()
	for s.Step() {
		if err := f(s); err != nil {
			return err
		}
	}
	return s.Err()
}

// copyDatabase reads through SQLite, so that the copy is consistent and includes a write-ahead log. VACUUM INTO keeps rowids.
func copyDatabase(ctx context.Context, from, to string) (result Converted, err error) {
	vacuum := func(c *sqlite3.Conn) error {
		if result, err = check(c); err != nil {
			return err
		}
		return c.Exec("PRAGMA page_size = 4096; VACUUM INTO " + sqlite3.Quote(to))
	}
	err = withLocal(ctx, from, "mode=ro", vacuum)
	if _, errLog := os.Stat(from + "-wal"); errLog != nil && (errors.Is(err, sqlite3.CANTOPEN) || errors.Is(err, sqlite3.READONLY_DIRECTORY)) {
		err = withLocal(ctx, from, "mode=ro&immutable=1", vacuum) // a file in WAL mode in a read-only directory
	}
	if errors.Is(err, sqlite3.CORRUPT) {
		return result, fmt.Errorf("the integrity check failed: %w", sqlite3.CORRUPT)
	}
	return result, err
}

func loadDump(ctx context.Context, in io.Reader, to string) (result Converted, err error) {
	err = withLocal(ctx, to, "", func(c *sqlite3.Conn) error {
		if err := c.Exec("PRAGMA page_size = 4096; PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; PRAGMA locking_mode = EXCLUSIVE; PRAGMA foreign_keys = OFF"); err != nil {
			return err
		}
		if err := c.SetAuthorizer(authorizeDump); err != nil {
			return err
		}
		err := eachStatement(in, func(s statement, terminated bool) error {
			switch {
			case strings.ContainsRune(s.sql, 0):
				return errors.New("the input is neither a SQLite file nor SQL text")
			case strings.EqualFold(s.sql, "ROLLBACK;"):
				return fmt.Errorf("line %d: the dump rolls back, which sqlite3 writes when its source is corrupt: use `sqlite3 FILE .recover`", s.line)
			}
			switch err := c.Exec(s.sql); {
			case err != nil && strings.Contains(err.Error(), "no such table"):
				return fmt.Errorf("line %d: %w; an import replaces the whole database, so use `perigee sql shell` to add rows to existing tables", s.line, err)
			case err != nil:
				return fmt.Errorf("line %d: %w", s.line, err)
			case !terminated:
				return fmt.Errorf("line %d: the last statement has no semicolon, so the dump may be truncated", s.line)
			}
			return nil
		})
		if err == nil && !c.GetAutocommit() {
			return errors.New("the dump ends inside a transaction, so it is truncated")
		}
		return err
	})
	if err != nil {
		return result, err
	}
	// A dump creates virtual tables by writing to sqlite_schema, which only a new connection notices.
	err = withLocal(ctx, to, "mode=ro", func(c *sqlite3.Conn) (err error) { result, err = check(c); return err })
	return result, err
}

// authorizeDump keeps a dump from reaching other files, and from changing how its own file is stored. Foreign keys stay
// off, because a dump may list a row before its parent.
func authorizeDump(action sqlite3.AuthorizerActionCode, name, _, _, _ string) sqlite3.AuthorizerReturnCode {
	if action == sqlite3.AUTH_ATTACH {
		return sqlite3.AUTH_DENY
	}
	if action == sqlite3.AUTH_PRAGMA {
		switch strings.ToLower(name) {
		case "page_size", "journal_mode", "encoding", "foreign_keys":
			return sqlite3.AUTH_IGNORE
		}
	}
	return sqlite3.AUTH_OK
}

// CheckIntegrity checks a database from a cluster. It does not compare indexes with their tables if that needs a collation or
// a function that only the application has.
func CheckIntegrity(ctx context.Context, path string) error {
	return withLocal(ctx, path, "mode=ro", func(c *sqlite3.Conn) error {
		err := runCheck(c, "integrity_check")
		if errors.Is(err, sqlite3.ERROR) {
			err = errors.Join(c.AnyCollationNeeded(), c.Exec("PRAGMA ignore_check_constraints = ON"), runCheck(c, "quick_check"))
		}
		return err
	})
}

func runCheck(c *sqlite3.Conn, pragma string) error {
	if err := eachRow(c, "PRAGMA "+pragma+"(1)", func(row *sqlite3.Stmt) error {
		if text := row.ColumnText(0); text != "ok" {
			return errors.New(strings.ReplaceAll(text, "\n", " "))
		}
		return nil
	}); err != nil {
		return fmt.Errorf("the integrity check failed: %w", err)
	}
	return nil
}

func check(c *sqlite3.Conn) (result Converted, err error) {
	if err := runCheck(c, "integrity_check"); err != nil {
		return result, err
	}
	// This fails for a foreign key whose parent has no matching index, which SQLite otherwise reports only on a write.
	_ = eachRow(c, "PRAGMA foreign_key_check", func(*sqlite3.Stmt) error { result.Orphans++; return nil })
	err = eachRow(c, `SELECT 1 FROM pragma_table_list WHERE type IN ('table', 'virtual') AND name NOT LIKE 'sqlite\_%' ESCAPE '\'`,
		func(*sqlite3.Stmt) error { result.Tables++; return nil })
	if err == nil {
		result.Unsupported, err = unsupported(c)
	}
	return result, err
}
