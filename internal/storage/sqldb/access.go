package sqldb

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/storename"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/sqlapi"
	"github.com/perigee-edge/perigee/internal/storage/sqlrun"
)

// target is the database behind an entry of a manifest.
type target struct {
	sqlrun.Key
	maxSize int64 // 0 = the default
}

// Resolve returns the function that owns the database [sql.NAME] of a manifest, and the database's stored name. It fails
// unless the owner consents and its rules allow the node.
func Resolve(v *perigee.View, m *perigee.Manifest, name string, node perigee.NodeClaims) (function, database string, err error) {
	t, e := resolve(v, m, name, node)
	if e != nil {
		return "", "", e
	}
	return t.Function, t.Database, nil
}

func resolve(v *perigee.View, m *perigee.Manifest, name string, node perigee.NodeClaims) (target, *sqlapi.Error) {
	t, e := findOwner(v, m, name)
	if e != nil || t.Function == m.Name {
		return t, e
	}
	if rule, ok := group.MayHandle(v, t.Function, node); !ok {
		return t, sqlapi.Errorf(sqlapi.CodeAuth, sqlapi.Forbidden, "the database %s may not be used on %s, which the placement of its owner %s excludes (%s): give %s the same rule in [placement]",
			name, node.ID, t.Function, rule, m.Name)
	}
	return t, nil
}

func findOwner(v *perigee.View, m *perigee.Manifest, name string) (t target, _ *sqlapi.Error) {
	d, declared := m.SQL[name]
	switch {
	case !declared:
		return t, sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "%s has no database %.80q: declare it with [sql.NAME] in perigee.toml", m.Name, name)
	case d.Function == "":
		return target{sqlrun.Key{Function: m.Name, Database: storename.Of(m.SQL, name)}, int64(d.Size)}, nil
	}
	owner := v.Desired.Functions[d.Function]
	if owner == nil {
		return t, sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "the database %s belongs to %s, which is not deployed: deploy that function first", name, d.Function)
	}
	name = cmp.Or(nameOfID(&owner.Live.Manifest, d.ID), storename.Declared(owner.Live.Manifest.SQL, name))
	own, declared := owner.Live.Manifest.SQL[name]
	allows := func(pattern string) bool {
		ok, _ := path.Match(pattern, m.Name) // an invalid pattern matches nothing
		return ok
	}
	switch {
	case !declared || own.Function != "":
		return t, sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "%s owns no database %s: use the name from its manifest", owner.Name, name)
	case !slices.ContainsFunc(own.AllowedFunctions, allows):
		return t, sqlapi.Errorf(sqlapi.CodeAuth, sqlapi.Forbidden, "%s does not let %s use its database %s: add %[2]q to sql.%[3]s.allowed_functions in the manifest of %[1]s", owner.Name, m.Name, name)
	}
	return target{sqlrun.Key{Function: owner.Name, Database: storename.Of(owner.Live.Manifest.SQL, name)}, int64(own.Size)}, nil
}

// nameOfID returns the name of the database with an ID that a manifest owns, or "".
func nameOfID(m *perigee.Manifest, id string) string {
	for name, d := range m.SQL {
		if id != "" && d.ID == id && d.Function == "" {
			return name
		}
	}
	return ""
}

// CheckDeploy returns an error if a new revision could not use its databases on the given nodes, or would get an empty
// database where its author expects an existing one.
func CheckDeploy(v *perigee.View, m *perigee.Manifest, nodes []perigee.NodeID) error {
	for _, name := range slices.Sorted(maps.Keys(m.SQL)) {
		if _, e := findOwner(v, m, name); e != nil {
			return e
		}
		for _, id := range nodes {
			if p := v.Observed.Nodes[id]; p != nil {
				if _, e := resolve(v, m, name, p.NodeClaims); e != nil {
					return e
				}
			}
		}
		if d := m.SQL[name]; d.Function == "" && d.ID != "" {
			if err := checkSoleOwner(v, m.Name, name, d); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkSoleOwner(v *perigee.View, function, name string, d perigee.Database) error {
	for _, fn := range v.Desired.Functions {
		switch existing := nameOfID(&fn.Live.Manifest, d.ID); {
		case existing == "" || fn.Name == function && storename.Of(fn.Live.Manifest.SQL, existing) == cmp.Or(d.StoredAs, name):
		case fn.Name == function:
			return fmt.Errorf("the database with the ID %s is stored as %s, and under the name %s it would be empty: keep its data by adding [sql.%[2]s] with binding = %[4]q to perigee.toml, or [sql.%[3]s] with stored_as = %[2]q",
				d.ID, storename.Of(fn.Live.Manifest.SQL, existing), name, d.Binding)
		default:
			return fmt.Errorf("the database with the ID %s belongs to %s, and %s would get an empty one. To share it, set sql.%[4]s.allowed_functions = [%[3]q] in the perigee.toml of %[2]s, "+
				"and sql.%[5]s.function = %[2]q in that of %[3]s. For a separate database, set sql.%[5]s.id to another value", d.ID, fn.Name, function, existing, name)
		}
	}
	return nil
}
