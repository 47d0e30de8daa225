package sqldb

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
)

// target is the database behind an entry of a manifest.
type target struct {
	sqlrun.Key
	maxSize int64 // 0 = the default
}

// Resolve returns the function that owns the database [sql.NAME] of a manifest, and the database's stored name. It fails
// unless the owner consents and its rules allow the node.
func Resolve(v *perigee.View, m *perigee.Manifest, name string, node perigee.NodeClaims) (function, database string, err error) {
	t, e := resolveOwner(v, m, name, node)
	if e != nil {
		return "", "", e
	}
	return t.Function, t.Database, nil
}

func resolveOwner(v *perigee.View, m *perigee.Manifest, name string, node perigee.NodeClaims) (target, *sqlapi.Error) {
	declared, ok := manifest.SQL.Named(m, name)
	if !ok {
		return target{}, sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "%s has no database %.80q: declare it with [sql.NAME] in perigee.toml", m.Name, name)
	}
	switch owner, own, refusal := group.ResolveStore(v, m, declared, node); {
	case refusal == nil:
		return target{sqlrun.Key{Function: owner.Name, Database: own.Stored}, int64(own.Size)}, nil
	case refusal.Forbidden:
		return target{}, sqlapi.Errorf(sqlapi.CodeAuth, sqlapi.Forbidden, "%v", refusal)
	default:
		return target{}, sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "%v", refusal)
	}
}
