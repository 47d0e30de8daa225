package sqldb

import (
	"context"

	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// guestRequest tells a request that demands the primary from one that leaves the choice to the manifest.
type guestRequest struct {
	sqlapi.Request
	Replica *bool `json:"replica"`
}

// mayReadLocally reports whether this node's copy may answer a guest's request to the database [sql.NAME].
func (t *Transport) mayReadLocally(ctx context.Context, name string, request *guestRequest, traits sqlapi.Traits) bool {
	declared := t.manifest.SQL[name]
	switch {
	case declared.Reads == "primary":
		return false
	case request.Replica != nil:
		return *request.Replica
	case declared.Function != "": // copies are only for owners
		return false
	case !group.SessionOf(ctx, t.manifest.Name).IsSafe():
		return false
	}

	isPlainRead := !request.Transaction && !traits.Writes && !traits.Controls
	return isPlainRead && manifest.ReadsLocally(t.manifest, declared.Reads)
}
