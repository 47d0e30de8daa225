// Package sqltool implements `perigee sql`: the client of the admin routes for databases, the shell, and the conversion of
// SQLite files and dumps. Conversions run on the user's machine, so a node only ever imports and exports whole files.
package sqltool

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// Database is a function's database, reached through a node that may handle the function's state.
type Database struct {
	Client         *admin.Client
	Function, Name string
	NoUndo         bool // Import, Restore and Migrate end the history instead of keeping the earlier version
}

func (d Database) String() string { return "database " + d.Name + " of " + d.Function }

func (d Database) call[T any](ctx context.Context, method, operation string, query url.Values, body io.Reader) (result T, err error) {
	response, err := d.Client.SQL(ctx, method, d.Function, d.Name, operation, query, body)
	if err != nil {
		return result, err
	}
	defer response.Close()
	err = json.NewDecoder(response).Decode(&result)
	return result, err
}

func (d Database) changeQuery(query url.Values) url.Values {
	if d.NoUndo {
		query.Set("no-undo", "true")
	}
	return query
}

// History describes the versions that can be restored.
func (d Database) History(ctx context.Context) (sqlapi.History, error) {
	return d.call[sqlapi.History](ctx, http.MethodGet, "history", nil, nil)
}

// Bookmark returns the database's position at a point, which is a time or a bookmark, or its current position for "".
func (d Database) Bookmark(ctx context.Context, point string) (bookmark string, err error) {
	return d.call[string](ctx, http.MethodGet, "bookmark", url.Values{"at": {point}}, nil)
}

// Export streams the database as a SQLite file. point is as for Bookmark.
func (d Database) Export(ctx context.Context, point string) (io.ReadCloser, error) {
	return d.Client.SQL(ctx, http.MethodGet, d.Function, d.Name, "export", url.Values{"at": {point}}, nil)
}

// Import replaces the database with a file that Export or Convert has written.
func (d Database) Import(ctx context.Context, file io.Reader) (r sqlapi.Replacement, err error) {
	if _, err := d.Bookmark(ctx, ""); err != nil { // so that no data is sent to a node that may not have it
		return r, err
	}
	return d.call[sqlapi.Replacement](ctx, http.MethodPost, "import", d.changeQuery(url.Values{}), io.NopCloser(file))
}

// Restore returns the database to a time or a bookmark.
func (d Database) Restore(ctx context.Context, point string) (sqlapi.Replacement, error) {
	return d.call[sqlapi.Replacement](ctx, http.MethodPost, "restore", d.changeQuery(url.Values{"at": {point}}), nil)
}

// EraseHistory deletes the earlier versions of the database.
func (d Database) EraseHistory(ctx context.Context) error {
	_, err := d.call[struct{}](ctx, http.MethodPost, "erase-history", nil, nil)
	return err
}

// Delete deletes a database that its function no longer declares.
func (d Database) Delete(ctx context.Context) error {
	_, err := d.call[struct{}](ctx, http.MethodPost, "delete", nil, nil)
	return err
}

// AppliedMigrations returns the rows of the migrations table that the live manifest names.
func (d Database) AppliedMigrations(ctx context.Context) ([]sqlapi.AppliedMigration, error) {
	return d.call[[]sqlapi.AppliedMigration](ctx, http.MethodGet, "migrations", nil, nil)
}

// Migrate applies those of the migrations that are pending.
func (d Database) Migrate(ctx context.Context, all []sqlapi.Migration) (report sqlapi.MigrationReport, err error) {
	if _, err := d.Bookmark(ctx, ""); err != nil { // as in Import
		return report, err
	}
	body, _ := json.Marshal(all) // only strings
	return d.call[sqlapi.MigrationReport](ctx, http.MethodPost, "migrations", d.changeQuery(url.Values{}), bytes.NewReader(body))
}

// WithScratchFile calls use with the name of a file in a private directory, which is deleted afterwards.
func WithScratchFile(use func(path string) error) error {
	dir, err := os.MkdirTemp(osfile.ScratchDir(), "perigee-sql-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	return use(filepath.Join(dir, "database"))
}

// Conn runs statements over one request, whose body and response are both streams. The node rolls an open transaction back
// when that request ends, so a client that dies holds no lock. Conn connects on first use, and again after a failure.
type Conn struct {
	Database
	InTransaction bool

	pragmas   map[string]int
	requests  *io.PipeWriter // nil if there is no connection
	responses chan *sqlapi.Response
	cancel    context.CancelFunc
}

func (c *Conn) connect(ctx context.Context) error {
	streaming, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, cancel)()
	r, w := io.Pipe()
	context.AfterFunc(streaming, func() { w.CloseWithError(context.Canceled) }) // a transport waits for its read of the body
	body, err := c.Client.SQL(streaming, http.MethodPost, c.Function, c.Name, "run", nil, r)
	if err != nil {
		cancel()
		return err
	}
	responses := make(chan *sqlapi.Response, 1)
	go func() {
		defer close(responses)
		defer body.Close()
		defer cancel()
		for in := json.NewDecoder(body); ; {
			response := new(sqlapi.Response)
			if in.Decode(response) != nil {
				return
			}
			select {
			case responses <- response:
			case <-streaming.Done():
				return
			}
		}
	}()
	c.requests, c.responses, c.cancel = w, responses, cancel
	return nil
}

// Open connects, unless there is a connection. Unlike a failure of Run, its failure has had no effect.
func (c *Conn) Open(ctx context.Context) error {
	select {
	case <-c.responses: // the idle connection has ended, as it does in an upgrade
		c.Close()
	default:
	}
	if c.requests != nil {
		return nil
	}
	return c.connect(ctx)
}

// Run sends one request. If a statement fails, the error is the response's, which is returned too.
func (c *Conn) Run(ctx context.Context, request sqlapi.Request) (*sqlapi.Response, error) {
	if err := c.Open(ctx); err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, c.cancel)()
	request.Transaction, request.Pragmas = c.InTransaction, c.pragmas
	text, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	_, _ = c.requests.Write(append(text, '\n')) // if it fails, the responses end too
	response, ok := <-c.responses
	if !ok {
		c.Close()
		return nil, errors.Join(ctx.Err(), fmt.Errorf("the connection to %s ended before its response: a write may or may not have been committed", c.Database))
	}
	c.InTransaction, c.pragmas = response.Transaction, response.Pragmas
	if response.Error != nil {
		return response, response.Error
	}
	return response, nil
}

// Query runs one statement, and returns its rows.
func (c *Conn) Query(ctx context.Context, sql string) ([][]any, error) {
	response, err := c.Run(ctx, sqlapi.Request{Statements: []sqlapi.Statement{{SQL: sql}}})
	if err != nil || len(response.Results) == 0 {
		return nil, err
	}
	return response.Results[0].Values()
}

// Close ends the connection.
func (c *Conn) Close() {
	if c.requests != nil {
		c.cancel()
		c.requests, c.responses = nil, nil
	}
}
