package sqldb

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// After a tenant's migration has failed, the app's calls get the same error for a while. Otherwise each of them would take the write
// lock and the leader's CPU for as long as the migration runs. The pauses are multiples of that time.
const (
	pauseAfterWrite = 2 // the rows may have been repaired, or an earlier revision may be writing all the time
	pauseUnchanged  = 50
	// minPauseUnchanged is short, because a cause such as a lack of memory passes by itself.
	minPauseUnchanged = 10 * time.Second
)

// databaseVersion identifies the contents of a tenant's database.
type databaseVersion struct {
	schema   uint64 // see pagedb.File.Schema
	bookmark string
}

// failedMigration is the latest attempt to migrate a database, whose transaction was rolled back.
type failedMigration struct {
	err     *sqlapi.Error
	version databaseVersion
	at      time.Time
	took    time.Duration
}

// recentFailure returns the error of a migration that should not run again yet, or nil. It takes at most one read.
func (t *Tenants) recentFailure(ctx context.Context, target tenant.Target) error {
	f, failed := t.failures.Get(target.Name)
	if !failed || time.Since(f.at) >= max(minPauseUnchanged, pauseUnchanged*f.took) {
		return nil
	}

	conn := t.newMigrator(ctx, target).conn
	defer conn.Close()
	resp, schema := conn.runForSchema(ctx, &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: "SELECT 1"}}})
	switch {
	case resp.Error != nil:
		return resp.Error
	case schema != f.version.schema: // it was migrated, replaced, or erased and created again
		return nil
	case resp.Bookmark != f.version.bookmark && time.Since(f.at) >= pauseAfterWrite*f.took:
		return nil
	}
	return f.err
}
