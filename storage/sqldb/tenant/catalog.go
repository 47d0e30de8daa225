package tenant

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// CatalogTable is the only table of a catalog.
const CatalogTable = "_perigee_tenants"

// catalogSchema is a stored format. id is that of the object, in hexadecimal. cell is where the database was created, which
// spares most lookups the directory. created is in Unix milliseconds.
const catalogSchema = `
CREATE TABLE IF NOT EXISTS ` + CatalogTable + ` (
	name TEXT PRIMARY KEY, id TEXT NOT NULL, jurisdiction TEXT NOT NULL, cell INTEGER NOT NULL, created INTEGER NOT NULL,
	state TEXT NOT NULL) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS ` + CatalogTable + `_unfinished ON ` + CatalogTable + ` (created) WHERE state != 'ready'`

const (
	columns     = "name, id, jurisdiction, cell, created, state"
	selectRows  = "SELECT " + columns + " FROM " + CatalogTable
	selectByKey = selectRows + " WHERE name = ?"
)

// The states of a row, in their order. Only a database that is ready has users.
const (
	stateCreating = "creating"
	stateReady    = "ready"
	stateErasing  = "erasing"
)

// The limits of List.
const (
	DefaultPageSize = 100
	MaxPageSize     = 1000
)

// maxQueryAttempts is how often a statement is sent while its outcome is unknown. All of this package's are safe to repeat.
const maxQueryAttempts = 3

// Get reads a database from the catalog. The cell of the result is only where it was created. The error of an unknown name has
// the reason sqlapi.NotFound.
func (s *Service) Get(ctx context.Context, t Target) (Place, error) {
	if err := t.check(); err != nil {
		return Place{}, err
	}

	rows, err := s.query(ctx, t.Set, statement(selectByKey, t.Name))
	switch {
	case err != nil:
		return Place{}, err
	case len(rows) == 0 || rows[0].state != stateReady:
		s.places.Remove(t.key())
		return Place{}, t.errNotFound()
	}
	return rows[0], t.Check(rows[0])
}

func (t Target) check() error {
	_, err := objectid.ParseJurisdiction(t.Jurisdiction)
	if err = cmp.Or(perigee.CheckTenantName(t.Name), err); err != nil {
		return sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "%v", err)
	}
	return nil
}

// NotCreatedText identifies the error of an unknown name where only its text arrives.
const NotCreatedText = "it has not been created, or was erased"

func (t Target) errNotFound() error {
	return sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "%s has no database %s: %s", t.Function, t, NotCreatedText)
}

func (t Target) errJurisdiction(p Place) error {
	describe := func(j string) string {
		if j == "" {
			return "no jurisdiction"
		}
		return fmt.Sprintf("the jurisdiction %q", j)
	}
	return sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.Conflict, "the database %s exists with %s, but the call asks for %s", t, describe(p.Jurisdiction), describe(t.Jurisdiction))
}

// List returns the databases whose names follow one, which may be "". A limit of 0 means DefaultPageSize.
func (s *Service) List(ctx context.Context, set Set, after string, limit int) (sqlapi.TenantPage, error) {
	page := sqlapi.TenantPage{Databases: []sqlapi.Tenant{}}
	if limit = cmp.Or(limit, DefaultPageSize); limit < 1 || limit > MaxPageSize {
		return page, sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "invalid limit: expected a number from 1 to %d", MaxPageSize)
	}

	rows, err := s.query(ctx, set, statement(selectRows+" WHERE name > ? AND state = 'ready' ORDER BY name LIMIT ?", after, limit+1))
	if len(rows) > limit {
		rows, page.Next = rows[:limit], rows[limit-1].Name
	}
	for _, p := range rows {
		page.Databases = append(page.Databases, p.Tenant)
	}
	return page, err
}

// HasDatabases reports whether a stored database is a catalog with a row. Unlike List, it counts those that are being created or erased.
func (s *Service) HasDatabases(ctx context.Context, set Set) (bool, error) {
	rows, err := s.query(ctx, set, statement(selectRows+" LIMIT 1"))
	if e, ok := errors.AsType[*sqlapi.Error](err); ok && (e.Reason == "" || e.Reason == sqlapi.Limit) {
		return false, nil // a database that SQLite cannot open can still be exported and deleted
	}
	return len(rows) > 0, err
}

// statement takes strings and integers as parameters.
func statement(sql string, params ...any) sqlapi.Statement {
	s := sqlapi.Statement{SQL: sql}
	for _, p := range params {
		text, _ := json.Marshal(p)
		s.Params = append(s.Params, text)
	}
	return s
}

// query runs statements in a catalog, and returns the rows of the last one. A catalog is empty until its first Create.
func (s *Service) query(ctx context.Context, set Set, statements ...sqlapi.Statement) (places []Place, _ error) {
	lineage := s.catalogLineage(set.Function)
	var resp *sqlapi.Response
	for range maxQueryAttempts {
		resp = s.cfg.Query(ctx, set, statements)
		if resp.Error == nil || resp.Error.Reason != sqlapi.UnknownOutcome {
			break
		}
	}
	if e := resp.Error; e != nil && strings.HasPrefix(e.Message, "no such table") {
		return nil, nil
	} else if e != nil {
		return nil, fmt.Errorf("the catalog of %s: %w", set.Database, e)
	}

	rows, err := resp.Results[len(resp.Results)-1].Values()
	for _, row := range rows {
		p, err := set.placeOf(row)
		if err != nil {
			return nil, fmt.Errorf("the catalog of %s is damaged: %w", set.Database, err)
		}
		p.lineage = lineage
		places = append(places, p)
	}
	return places, err
}

// placeOf decodes the columns of a row.
func (set Set) placeOf(row []any) (p Place, err error) {
	p.Name, _ = row[0].(string)
	id, _ := row[1].(string)
	p.Jurisdiction, _ = row[2].(string)
	cell, _ := row[3].(int64)
	created, _ := row[4].(int64)
	p.state, _ = row[5].(string)

	p.Created = time.UnixMilli(created).UTC()
	p.Cell = group.Key{Function: set.Function, Cell: uint16(cell)}
	p.Ref = objectdb.Ref{Function: set.Function, Namespace: perigee.TenantNamespace(set.Database)}
	p.Ref.ID, err = objectdb.ParseID(id)
	return p, err
}

func (p Place) id() string { return objectid.ID(p.Ref.ID).String() }
