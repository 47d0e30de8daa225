package sqldb

import (
	"strings"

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

	// These are set for the database of a tenant. Key then names the catalog.
	tenants *Tenants
	tenant  string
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

// resolve returns the database that a guest names in a host: NAME, or TENANT.NAME.
func (t *Transport) resolve(name string) (target, *sqlapi.Error) {
	dot := strings.LastIndexByte(name, '.')
	if dot < 0 {
		return resolveOwner(t.service.cfg.View(), t.manifest, name, t.service.cfg.Self)
	}

	tenants, e := t.tenantsOf(name[dot+1:])
	if e != nil {
		return target{}, e
	}
	if err := perigee.CheckTenantName(name[:dot]); err != nil {
		return target{}, sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "%v", err)
	}
	return target{Key: sqlrun.Key(tenants.set), maxSize: int64(tenants.declared.Size), tenants: tenants, tenant: name[:dot]}, nil
}

func resolveOwner(v *perigee.View, m *perigee.Manifest, name string, node perigee.NodeClaims) (target, *sqlapi.Error) {
	declared, ok := manifest.SQL.Named(m, name)
	if !ok {
		return target{}, sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "%s has no database %.80q: declare it with [sql.NAME] in perigee.toml", m.Name, name)
	}
	if m.SQL[name].Many {
		return target{}, sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "%s has a database for each tenant: name one, as in TENANT.%[1]s%s", name, HostSuffix)
	}

	switch owner, own, refusal := group.ResolveStore(v, m, declared, node); {
	case refusal == nil:
		return target{Key: sqlrun.Key{Function: owner.Name, Database: own.Stored}, maxSize: int64(own.Size)}, nil
	case refusal.Forbidden:
		return target{}, sqlapi.Errorf(sqlapi.CodeAuth, sqlapi.Forbidden, "%v", refusal)
	default:
		return target{}, sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "%v", refusal)
	}
}
