package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/node/monitor/history"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// maxSQLRequestBytes limits one request of a stream, and a list of migrations.
const maxSQLRequestBytes = 32 << 20

// SQL runs statements, migrations and operations on whole databases.
type SQL struct {
	*Member

	Changes    *history.Recorder
	Groups     *group.Service
	Statements *sqldb.Service
	Databases  *sqldb.Admin
	Objects    *objectdb.Service
	Fallback   func(*perigee.View, *perigee.Function) *perigee.Manifest
}

// declaredDatabase is declaration for a request's database. StoredAs is STORED/TENANT for a tenant.
func (api *SQL) declaredDatabase(r *http.Request) (perigee.Database, error) {
	function := r.PathValue("function")
	name, tenant, isTenant := strings.Cut(r.PathValue("database"), "/")
	if err := api.checkDatabaseAccess(r); err != nil {
		return perigee.Database{}, err
	}

	d, err := api.declaration(function, name)
	switch {
	case err != nil:
	case d.Many && !isTenant: // statements in the catalog could hide databases, or revive erased ones
		err = errNeedsTenant(function, name)
	case isTenant && !d.Many:
		err = errNoTenants(name)
	case isTenant:
		d.StoredAs += "/" + tenant
	}
	return d, err
}

// declaration returns a database from the live revision, or else from one that may still serve. name may be either of its
// names. StoredAs is always set in the result.
func (api *SQL) declaration(function, name string) (perigee.Database, error) {
	fn := api.View().Desired.Functions[function]
	if fn == nil {
		return perigee.Database{}, group.Errorf(http.StatusNotFound, "%s was removed, or its first deploy failed: deploy it again, or save its database with `perigee sql export`, under the name that `perigee sql ls` shows", function)
	}
	stored := manifest.StoredName(fn.Live.Manifest.SQL, name)
	d, ok := manifest.FindStored(fn.Live.Manifest.SQL, stored)
	if fallback := api.Fallback(api.View(), fn); !ok && fallback != nil {
		stored = manifest.StoredName(fallback.SQL, name)
		d, ok = manifest.FindStored(fallback.SQL, stored)
	}
	d.StoredAs = stored
	switch names := slices.Sorted(maps.Keys(fn.Live.Manifest.SQL)); {
	case !ok && len(names) > 0:
		return d, group.Errorf(http.StatusNotFound, "%s has no database %.80q: it declares %s", function, name, strings.Join(names, ", "))
	case !ok:
		return d, group.Errorf(http.StatusNotFound, "%s has no database %.80q: declare it with [sql.NAME] in its perigee.toml", function, name)
	case d.Function != "":
		return d, group.Errorf(http.StatusConflict, "database %s belongs to %s: name that function instead", name, d.Function)
	}
	return d, nil
}

func writeDatabaseError(w http.ResponseWriter, err error) {
	status := httpStatusForError(err)
	if e, ok := errors.AsType[*group.StatusError](err); ok {
		status = e.Status
	}
	WriteError(w, status, err)
}

// serveSQLRun answers a stream of requests on one connection, which ends with the stream.
func (api *SQL) serveSQLRun(w http.ResponseWriter, r *http.Request) {
	stream := http.NewResponseController(w)
	_ = stream.EnableFullDuplex() // only needed for HTTP/1
	declared, err := api.declaredDatabase(r)
	if err == nil {
		err = api.checkTenant(r, declared.StoredAs)
	}
	if err != nil {
		writeDatabaseError(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.WriteHeader(http.StatusOK)
	_ = stream.Flush()                      // the client sends nothing until it knows that this node may have it
	_ = stream.SetReadDeadline(time.Time{}) // a shell may be idle for long

	ctx, cancel := context.WithCancelCause(r.Context())
	requests := make(chan *sqlapi.Request)
	go readSQLRequests(ctx, cancel, r.Body, requests)
	defer func() {
		cancel(nil)
		select {
		case _, reading := <-requests:
			if !reading { // a deadline would cancel the next request on an HTTP/1 connection
				return
			}
		default:
		}
		_ = stream.SetReadDeadline(time.Now())
		for range requests { // the body must not be read after the handler has returned
		}
	}()
	conn := api.Statements.Connect(r.PathValue("function"), declared.StoredAs)
	defer conn.Close()
	respond := func(response *sqlapi.Response) bool {
		_, err := peercall.PacedWriter(w).Write(append(response.AppendJSON(nil), '\n'))
		return errors.Join(err, stream.Flush(), stream.SetWriteDeadline(time.Time{})) == nil
	}
	for request := range requests {
		_, err := api.declaredDatabase(r) // the key or the placement may have changed
		if err = errors.Join(api.functionInScope(r), err); err != nil {
			respond(&sqlapi.Response{Error: sqlapi.Errorf(sqlapi.CodeAuth, sqlapi.Forbidden, "%v", err)})
			return
		}
		if !respond(conn.Run(ctx, request)) {
			return
		}
	}
	if err := context.Cause(ctx); err != nil {
		respond(&sqlapi.Response{Error: sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "%v", err)})
	}
}

// readSQLRequests reads ahead, so that a client that disconnects interrupts its running statement.
func readSQLRequests(ctx context.Context, fail context.CancelCauseFunc, body io.Reader, requests chan<- *sqlapi.Request) {
	defer close(requests)
	limited := &io.LimitedReader{R: body}
	in := json.NewDecoder(limited)
	in.DisallowUnknownFields()
	for {
		request := new(sqlapi.Request)
		limited.N = maxSQLRequestBytes
		switch err := in.Decode(request); {
		case err != nil && limited.N == 0:
			fail(fmt.Errorf("the request exceeds %d MiB", maxSQLRequestBytes>>20))
			return
		case err == io.EOF:
			return
		case err != nil:
			fail(fmt.Errorf("invalid request: %w", err))
			return
		}
		select {
		case requests <- request:
		case <-ctx.Done():
			return
		}
	}
}

// sqlCommand returns the handler for an operation on a whole database. If action is not "", it is added to the history.
func (api *SQL) sqlCommand(operation string, action admin.Action) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		c := sqldb.AdminCommand{
			Function:  r.PathValue("function"),
			Database:  r.PathValue("database"),
			Operation: operation,
			At:        r.URL.Query().Get("at"),
		}
		if operation == sqldb.Import {
			c.File = peercall.PacedReader(w, r, time.Now().Add(restoreUploadTimeout))
		}
		declared, undeclared := api.declaredDatabase(r)
		c.Declared, c.NoUndo = undeclared == nil, r.URL.Query().Get("no-undo") == "true"
		if operation == sqldb.Delete { // an unused database may be stored under the new name of a renamed one
			c.Declared = c.Declared && declared.StoredAs == c.Database
		} else if c.Declared {
			c.Database = declared.StoredAs
		}
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the default for mesh streams is too short
		if err := api.checkDatabaseAccess(r); err != nil {
			writeDatabaseError(w, err)
			return
		}

		// Only its deletion treats a catalog as a database.
		if undeclared != nil && operation != sqldb.Delete && !strings.Contains(c.Database, "/") {
			isCatalog, _ := api.hasTenants(r.Context(), tenant.Set{Function: c.Function, Database: c.Database}) // the command reports an outage
			if isCatalog || declared.Many {
				writeDatabaseError(w, errNeedsTenant(c.Function, c.Database))
				return
			}
		}

		result, err := api.Databases.Do(r.Context(), c)
		if isNotFound(err) && undeclared != nil {
			err = undeclared
		}
		if err != nil {
			writeDatabaseError(w, err)
			return
		}
		defer result.Close()
		if action != "" {
			api.Changes.RecordStateCommand(access.CallerKey(r), admin.Change{
				Action:   action,
				Function: c.Function,
				Target:   nameInHistory(c.Database),
				Detail:   history.Printable(c.At),
			})
		}
		w.Header().Set("Content-Type", "application/json")
		if operation == sqldb.Export {
			w.Header().Set("Content-Type", "application/vnd.sqlite3")
		}
		if _, err := io.Copy(peercall.PacedWriter(w), result); err != nil { // the client must not mistake a partial export for a complete one
			api.Log.Warn("failed to export a database", "function", c.Function, "database", c.Database, "err", err)
			panic(http.ErrAbortHandler)
		}
	}
}

// serveSQLMigrations lists the applied migrations, or for a POST applies the pending ones among those in the body.
func (api *SQL) serveSQLMigrations(w http.ResponseWriter, r *http.Request) {
	declared, err := api.declaredDatabase(r)
	if err == nil {
		err = api.checkTenant(r, declared.StoredAs)
	}
	if err != nil {
		writeDatabaseError(w, err)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the default for mesh streams is too short
	jsonHandler(func(r *http.Request) (any, error) {
		function, database := r.PathValue("function"), declared.StoredAs
		if r.Method != http.MethodPost {
			list, err := api.Statements.AppliedMigrations(r.Context(), function, database, declared.MigrationsTable)
			if err != nil || !declared.Many {
				return append([]sqlapi.AppliedMigration{}, list...), err
			}
			return api.addPendingMigrations(r, database, list)
		}
		var all []sqlapi.Migration
		if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxSQLRequestBytes)).Decode(&all); err != nil {
			return nil, fmt.Errorf("read the migrations: %w", err)
		}
		if len(all) == 0 && declared.Many {
			if all, err = api.liveMigrations(r, database); err != nil {
				return nil, err
			}
		}

		migrate := api.Statements.Migrate
		if r.URL.Query().Get("no-undo") == "true" {
			migrate = api.Statements.MigrateWithoutUndo
		}
		report, err := migrate(r.Context(), function, database, declared.MigrationsTable, all)
		if err == nil && len(report.Applied) > 0 {
			api.Changes.RecordStateCommand(access.CallerKey(r), admin.Change{
				Action:   admin.ActionSQLMigrate,
				Function: function,
				Target:   nameInHistory(database),
				Detail:   history.Printable(diagnosis.Abbreviate(report.Applied)),
			})
		}
		return report, err
	})(w, r)
}
