package sqldb

import (
	"context"

	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/sqlapi"
)

// mayReadLocally reports whether this node's copy may answer a guest's request to the database [sql.NAME].
func (t *Transport) mayReadLocally(ctx context.Context, name string, request *sqlapi.Request, traits sqlapi.Traits) bool {
	declared := t.manifest.SQL[name]
	switch {
	case declared.Reads == "primary":
		return false
	case request.Replica:
		return true
	case t.manifest.Source != "", declared.Function != "": // JavaScript asks with a session, and copies are only for owners
		return false
	case !group.SessionOf(ctx, t.manifest.Name).IsSafe():
		return false
	}
	return !request.Transaction && !traits.Writes && !traits.Controls && defaults.ReadsLocally(t.manifest, declared.Reads)
}
