package sqldb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/singleflight"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// A guest's call to a tenant needs the migrations of the guest's revision. The caller applies them, and remembers the database's
// pagedb.File.Schema from when it had them all. The leader compares that with each call's snapshot, so it keeps nothing itself, and
// notices an import or a restore.

// maxMigrationAttempts is how often a failover or a move may interrupt the migration of a tenant.
const maxMigrationAttempts = 3

// Tenants is the databases of one declaration with many = true, with the migrations and the limits of one revision. Its methods are
// safe for concurrent use. tenant.AsError converts their errors.
type Tenants struct {
	service  *Service
	revision *perigee.Revision
	name     string // in the manifest
	declared perigee.Database
	set      tenant.Set

	schemas   *lru.Cache[string, uint64] // by tenant: a schema that has the migrations
	failures  *lru.Cache[string, failedMigration]
	migrating singleflight.Group

	mu         sync.Mutex // guards migrations
	migrations *bundledMigrations
}

// Catalog returns the service that gets, lists, locates and erases the databases of tenants, which needs no revision.
func (s *Service) Catalog() *tenant.Service { return s.tenants }

// Tenants returns the databases [sql.NAME] of a revision, which must declare them with many = true.
func (s *Service) Tenants(rev *perigee.Revision, name string) *Tenants {
	m := &rev.Manifest
	t := &Tenants{
		service:  s,
		revision: rev,
		name:     name,
		declared: m.SQL[name],
		set:      tenant.Set{Function: m.Name, Database: manifest.StoredName(m.SQL, name)},
	}
	t.schemas, _ = lru.New[string, uint64](tenant.CacheSize) // the size is positive
	t.failures, _ = lru.New[string, failedMigration](tenant.CacheSize)
	return t
}

// Target returns the argument for the methods of Service.Catalog. jurisdiction may be "".
func (t *Tenants) Target(name, jurisdiction string) tenant.Target {
	return tenant.Target{Set: t.set, Name: name, Jurisdiction: jurisdiction}
}

// Create is tenant.Service.Create, with the revision's migrations and limit.
func (t *Tenants) Create(ctx context.Context, name, jurisdiction string) (_ tenant.Place, created bool, _ error) {
	return t.service.tenants.Create(ctx, tenant.Creation{
		Target: t.Target(name, jurisdiction),
		Limit:  cmp.Or(t.declared.MaxDatabases, perigee.DefaultMaxDatabases),
		Initialize: func(ctx context.Context, target tenant.Target) error {
			_, _, err := t.migrate(ctx, target, true)
			return err
		},
	})
}

// Migrate applies the revision's migrations that a tenant's database lacks, in one transaction.
func (t *Tenants) Migrate(ctx context.Context, name string) (sqlapi.MigrationReport, error) {
	report, _, err := t.migrate(ctx, t.Target(name, ""), false)
	return report, err
}

// Migrations returns the revision's migrations. The caller must not change them.
func (t *Tenants) Migrations(ctx context.Context) ([]sqlapi.Migration, error) {
	all, err := t.loadMigrations(ctx)
	if err != nil {
		return nil, err
	}
	return all.files, nil
}

// migrate also returns the schema that it has last seen, which is from before the migrations if it has applied any.
func (t *Tenants) migrate(ctx context.Context, target tenant.Target, creates bool) (report sqlapi.MigrationReport, schema uint64, err error) {
	all, err := t.loadMigrations(ctx)
	if err != nil {
		return report, 0, err
	}

	var m *migrator
	began := time.Now()
	open := func() *migrator {
		m = t.newMigrator(ctx, target)
		m.creates = creates
		m.isBehind = ctx.Value(backfillContext{}) != nil // a backfill has checked it
		return m
	}
	for range maxMigrationAttempts {
		report, err = all.apply(t.name, open)
		e, failed := errors.AsType[*sqlapi.Error](err)
		switch {
		case !failed:
		case e.Reason == sqlapi.TransactionLost || e.Reason == sqlapi.UnknownOutcome:
			continue
		case e.Reason != "" && e.Reason != sqlapi.Limit: // the migrations are not at fault
			return report, 0, err
		}
		break
	}

	if err == nil {
		t.failures.Remove(target.Name)
		return report, m.schema, nil
	}

	failure := errMigration(target, err)
	if failure.Reason == "" && m.locked != (databaseVersion{}) {
		t.failures.Add(target.Name, failedMigration{err: failure, version: m.locked, at: time.Now(), took: time.Since(began)})
	}
	return report, 0, failure
}

func (t *Tenants) newMigrator(ctx context.Context, target tenant.Target) *migrator {
	m := t.service.newMigrator(ctx, t.set.Function, t.set.Database, t.declared.MigrationsTable)
	m.conn.tenant, m.conn.maxSize = &tenantLink{target: target}, int64(t.declared.Size)
	return m
}

// errMigration returns the error for a call that has not run, so that its caller neither doubts that nor takes the migration's
// error code for its own.
func errMigration(target tenant.Target, cause error) *sqlapi.Error {
	reason := ""
	if e, ok := errors.AsType[*sqlapi.Error](cause); ok && (e.Reason == sqlapi.TransactionLost || e.Reason == sqlapi.UnknownOutcome) {
		reason = sqlapi.Unavailable
	}
	return sqlapi.Errorf(sqlapi.CodeError, reason, "%s%v", errMigrationPrefix(target), cause)
}

func errMigrationPrefix(target tenant.Target) string {
	return "migrate the database " + target.String() + ": "
}

func (t *Tenants) loadMigrations(ctx context.Context) (*bundledMigrations, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.migrations != nil {
		return t.migrations, nil
	}

	files, err := t.service.cfg.Migrations(ctx, t.revision)
	var all bundledMigrations
	if err == nil {
		dir, _ := fs.Sub(files, t.name) // the name is a valid path
		all, err = readMigrations(dir)
	}
	if err != nil {
		return nil, fmt.Errorf("read the migrations of %s: %w", t.name, err)
	}
	t.migrations = &all
	return t.migrations, nil
}

// requiredSchema returns callHead.Schema for a call to a database, which it migrates unless that is known to be done. The result is 0
// if the call needs no check.
func (t *Tenants) requiredSchema(ctx context.Context, target tenant.Target) (uint64, error) {
	if schema, ok := t.schemas.Get(target.Name); ok {
		return schema, nil
	}
	if all, err := t.loadMigrations(ctx); err != nil || len(all.files) == 0 {
		return 0, err
	}

	// The migration outlasts the request, which may have less time than it takes.
	result := t.migrating.DoChan(target.Name+"/"+target.Jurisdiction, func() (any, error) {
		ctx, cancel := context.WithTimeout(group.WithRevision(context.Background(), t.revision.OriginalID()), adminTimeout)
		defer cancel()
		if err := t.recentFailure(ctx, target); err != nil {
			return uint64(0), err
		}

		report, schema, err := t.migrate(ctx, target, false)
		if err == nil && len(report.Applied) > 0 {
			_, schema, err = t.migrate(ctx, target, false)
		}
		if err == nil {
			t.schemas.Add(target.Name, schema)
		}
		return schema, err
	})

	select {
	case r := <-result:
		return r.Val.(uint64), r.Err
	case <-ctx.Done():
		return 0, fmt.Errorf("the database %s is still being migrated: %w", target, context.Cause(ctx))
	}
}

// queryCatalog implements tenant.Config.Query.
func (s *Service) queryCatalog(ctx context.Context, set tenant.Set, statements []sqlapi.Statement) *sqlapi.Response {
	conn := &Conn{service: s, key: sqlrun.Key(set), admin: true}
	defer conn.Close()
	return conn.Run(ctx, &sqlapi.Request{Statements: statements, Atomic: len(statements) > 1})
}
