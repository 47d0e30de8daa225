package sqldb

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// AppliedMigrations lists the migrations that a table records. table may be "" for the default.
func (s *Service) AppliedMigrations(ctx context.Context, function, database, table string) ([]sqlapi.AppliedMigration, error) {
	m := s.newMigrator(ctx, function, database, table)
	defer m.conn.Close()
	return m.applied()
}

// Migrate applies the migrations that the table does not record yet, in one transaction. Foreign keys are off meanwhile,
// because rebuilding a table would otherwise delete the rows that refer to it. They are checked before the commit.
func (s *Service) Migrate(ctx context.Context, function, database, table string, all []sqlapi.Migration) (sqlapi.MigrationReport, error) {
	m := s.newMigrator(ctx, function, database, table)
	defer m.conn.Close()
	return m.migrate(all)
}

// MigrateWithoutUndo is Migrate for a disk that cannot hold the earlier version. It ends the database's history.
func (s *Service) MigrateWithoutUndo(ctx context.Context, function, database, table string, all []sqlapi.Migration) (sqlapi.MigrationReport, error) {
	m := s.newMigrator(ctx, function, database, table)
	defer m.conn.Close()
	m.conn.undo = pagedb.UndoNever
	return m.migrate(all)
}

// MigrateRevision is Migrate for a revision that is not live yet, and whose size limit applies. dir has the migrations of the
// database [sql.NAME]. If that has tenants, it only checks that the migrations succeed on an empty database.
func (s *Service) MigrateRevision(ctx context.Context, declared *perigee.Manifest, name string, dir fs.FS) (sqlapi.MigrationReport, error) {
	all, err := readMigrations(dir)
	if err != nil {
		return sqlapi.MigrationReport{}, err
	}

	return all.apply(name, func() *migrator {
		d := declared.SQL[name]
		m := s.newMigrator(ctx, declared.Name, manifest.StoredName(declared.SQL, name), d.MigrationsTable)
		m.conn.maxSize = int64(d.Size)
		if d.Many { // the catalog stands in for an empty database
			m.conn.maxSize, m.rollsBack = 0, true
		}
		return m
	})
}

// ErrHidesData means that a database was stored with another value of the key many.
var ErrHidesData = errors.New("changing many would hide its data")

// CheckStored returns ErrHidesData if the database [sql.NAME] of a manifest has tables that a revision with another value of many has
// left. Any other error means that it cannot be read.
func (s *Service) CheckStored(ctx context.Context, declared *perigee.Manifest, name string) error {
	stored, many := manifest.StoredName(declared.SQL, name), declared.SQL[name].Many
	m := s.newMigrator(ctx, declared.Name, stored, "")
	defer m.conn.Close()

	query := "SELECT 1 FROM sqlite_schema WHERE tbl_name = ? LIMIT 1"
	if many {
		query = "SELECT 1 FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' AND tbl_name != ? LIMIT 1"
	}
	tables, err := m.query(query, tenant.CatalogTable)
	if err != nil || len(tables) == 0 {
		return err
	}
	return fmt.Errorf("it was stored with many = %t, and %w: choose another name, or first delete it with `perigee sql rm %s %s`", !many, ErrHidesData, declared.Name, stored)
}

// bundledMigrations has the migrations of one database in a bundle.
type bundledMigrations struct {
	files  []sqlapi.Migration
	schema []byte // see sqlapi.BundledSchema; nil if there is none
}

func readMigrations(dir fs.FS) (b bundledMigrations, err error) {
	b.files, err = sqlapi.ReadMigrations(dir, sqlapi.AllFiles)
	if errors.Is(err, fs.ErrNotExist) {
		return b, nil
	}
	b.schema, _ = fs.ReadFile(dir, sqlapi.BundledSchema) // it is optional
	return b, err
}

// errHasTables means that the schema was not loaded, because the database is in use. Such files often begin with DROP TABLE.
var errHasTables = errors.New("the database already has tables")

// apply migrates the database [sql.NAME] with the migrators that open returns. It adds the project's schema only if the migrations
// fail without it, because in most projects that file describes their result.
func (b bundledMigrations) apply(name string, open func() *migrator) (sqlapi.MigrationReport, error) {
	m := open()
	report, failure := m.migrate(b.files)
	m.conn.Close()
	if failure == nil || b.schema == nil || !strings.Contains(failure.Error(), "no such table") {
		return report, failure
	}

	m = open()
	defer m.conn.Close()
	m.needsEmptyDatabase = true
	report, err := m.migrate(append([]sqlapi.Migration{{Name: sqlapi.SchemaFile, SQL: string(b.schema)}}, b.files...))
	switch {
	case errors.Is(err, errHasTables):
		return report, failure
	case err != nil:
		return report, fmt.Errorf("%v; with %s loaded first: %w: if that file already has the changes of some migrations, "+
			`copy it as 0_schema.sql into a new directory with only the others, and set migrations = "DIRECTORY" under [sql.%s] in perigee.toml`, failure, sqlapi.SchemaFile, err, name)
	}
	return report, nil
}

type migrator struct {
	ctx     context.Context
	service *Service
	conn    *Conn
	table   string

	needsEmptyDatabase bool
	creates            bool // the table is created even if no migration is pending, so that the database has a page
	isBehind           bool // migrations are known to be pending
	rollsBack          bool // the migrations are only tried, in a catalog

	schema uint64            // the pagedb.File.Schema that the latest query has seen
	locked databaseVersion   // on which the transaction has begun
	tried  map[string]string // the definitions that were rolled back
}

func (s *Service) newMigrator(ctx context.Context, function, database, table string) *migrator {
	conn := s.Connect(function, database)
	conn.state.Pragmas = map[string]int{"foreign_keys": 0}
	conn.undo = pagedb.UndoAssured
	return &migrator{ctx: ctx, service: s, conn: conn, table: cmp.Or(table, sqlapi.DefaultMigrationsTable)}
}

func (m *migrator) migrate(all []sqlapi.Migration) (report sqlapi.MigrationReport, err error) {
	if !m.creates && !m.rollsBack && !m.isBehind {
		if pending, err := m.pending(all); err != nil || len(pending) == 0 { // most deploys need no lock
			return report, err
		}
	}

	// The report needs this response's bookmark and size. The primary confirms them only if BEGIN is not alone.
	start, schema := m.conn.runForSchema(m.ctx, &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: "BEGIN; SELECT 1"}}})
	if start.Error != nil {
		return report, start.Error
	}
	m.locked = databaseVersion{schema, start.Bookmark}

	pending, err := m.pending(all) // another deploy may have come first
	if err == nil && m.needsEmptyDatabase {
		err = m.checkEmpty()
	}
	if err != nil || (len(pending) == 0 && !m.creates) {
		return report, err
	}

	// The table is that of Wrangler.
	if _, err := m.query(`CREATE TABLE IF NOT EXISTS ` + sqlapi.QuoteName(m.table) + `(
		id         INTEGER PRIMARY KEY AUTOINCREMENT,
		name       TEXT UNIQUE,
		applied_at TIMESTAMP DEFAULT CURRENT_TIMESTAMP NOT NULL
)`); err != nil {
		return report, err
	}

	var names []string
	for _, migration := range pending {
		if err := m.apply(migration); err != nil {
			return report, err
		}
		names = append(names, migration.Name)
	}

	// Foreign keys are not enforced during a migration; see Migrate.
	// The check tolerates as many rows without a parent as a table had before.
	if err := m.checkForeignKeys(pending); err != nil {
		return report, fmt.Errorf("after %s: %w", strings.Join(names, ", "), err)
	}
	if m.rollsBack {
		if m.tried, err = m.definitions(); err == nil {
			_, err = m.query("ROLLBACK")
		}
		return report, err
	}
	if _, err := m.query("COMMIT"); err != nil {
		// The primary refuses a commit that could not be undone. Only the text identifies that error on another node.
		if strings.Contains(err.Error(), pagedb.NoUndoText) {
			database := m.conn.key.Database
			if m.conn.tenant != nil {
				database = m.conn.tenant.target.String()
			}
			err = fmt.Errorf("%w, or save an export and run `perigee sql migrations apply %s %s --no-undo`", err, m.conn.key.Function, database)
		}
		return report, err
	}

	report.Applied = names

	// The bookmark is for undoing the migrations, which takes earlier contents and an undo point.
	if start.Size > 0 && m.conn.undo != pagedb.UndoNever {
		report.Before = start.Bookmark
	}
	return report, nil
}

func (m *migrator) checkEmpty() error {
	tables, err := m.query("SELECT 1 FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*' AND tbl_name != ? LIMIT 1", tenant.CatalogTable)
	if err != nil || len(tables) == 0 {
		return err
	}
	return errHasTables
}

func (m *migrator) query(sql string, params ...string) ([][]any, error) {
	s := sqlapi.Statement{SQL: sql}
	for _, text := range params {
		s.Params = append(s.Params, json.RawMessage(sqlapi.AppendText(nil, []byte(text))))
	}
	resp, schema := m.conn.runForSchema(m.ctx, &sqlapi.Request{Statements: []sqlapi.Statement{s}})
	if resp.Error != nil {
		return nil, resp.Error
	}
	m.schema = schema
	return resp.Results[0].Values()
}

func (m *migrator) applied() (list []sqlapi.AppliedMigration, err error) {
	rows, err := m.query("SELECT m.name, m.applied_at FROM " + sqlapi.QuoteName(m.table) + " AS m ORDER BY m.rowid")
	e, failed := errors.AsType[*sqlapi.Error](err)
	switch {
	case failed && e.Reason != "":
		return nil, err
	case failed && strings.HasPrefix(e.Message, "no such table"):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read the migrations table %s: %w", m.table, err)
	}

	for _, row := range rows {
		list = append(list, sqlapi.AppliedMigration{Name: fmt.Sprint(row[0]), AppliedAt: fmt.Sprint(row[1])})
	}
	return list, nil
}

func (m *migrator) pending(all []sqlapi.Migration) ([]sqlapi.Migration, error) {
	applied, err := m.applied()
	return slices.DeleteFunc(slices.Clone(all), func(one sqlapi.Migration) bool {
		return slices.ContainsFunc(applied, func(a sqlapi.AppliedMigration) bool { return a.Name == one.Name })
	}), err
}

func (m *migrator) apply(migration sqlapi.Migration) error {
	failAt := func(offset int, err error) error {
		return fmt.Errorf("%s:%d: %w", migration.Name, 1+strings.Count(migration.SQL[:min(offset, len(migration.SQL))], "\n"), err)
	}
	// The file's own BEGIN and COMMIT become spaces, which keeps the positions of errors.
	script := []byte(migration.SQL)
	for at := 0; at < len(script); {
		verb, skipped := sqlapi.FirstToken(migration.SQL[at:])
		start := at + skipped
		at = start + sqlapi.StatementEnd(migration.SQL[start:])
		var traits sqlapi.Traits
		switch traits.Add(migration.SQL[start:at]); {
		case isRollback(traits):
			return failAt(start, errors.New("a migration cannot contain ROLLBACK"))
		case verb == "BEGIN" || verb == "COMMIT" || verb == "END":
			if words := strings.Fields(migration.SQL[start:at]); len(words) > 4 {
				return failAt(start, fmt.Errorf("expected a semicolon after %s", verb))
			}
			copy(script[start:at], strings.Repeat(" ", at-start))
		}
	}
	if resp := m.conn.Run(m.ctx, &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: string(script)}}}); resp.Error != nil {
		return failAt(max(resp.Error.Start, resp.Error.Offset), resp.Error)
	}
	_, err := m.query("INSERT INTO "+sqlapi.QuoteName(m.table)+" (name) VALUES (?)", migration.Name)
	return err
}
