package project

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// databaseIDPattern matches the random UUIDs that Cloudflare assigns, but not the placeholders that templates share.
var databaseIDPattern = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)

func isRealDatabaseID(id string) bool {
	return databaseIDPattern.MatchString(id) && !strings.HasPrefix(id, "00000000-")
}

// applyWranglerDatabases declares the D1 databases. A table of perigee.toml with the same binding or name takes precedence.
func (p *Project) applyWranglerDatabases(c *wrangler.Config) error {
	m := p.Manifest
	byID, idOf := map[string]string{}, map[string]string{}
	p.wranglerMigrations = map[string]migrationFiles{}
	for _, d1 := range c.D1Databases {
		if slices.Contains(m.Wrangler.Ignore, d1.Binding) {
			continue
		}
		id := ""
		if isRealDatabaseID(d1.ID) {
			id = d1.ID
		}
		name := cmp.Or(p.storeWithBinding(manifest.SQL, d1.Binding), byID[id], toDNSLabel(d1.Name), toDNSLabel(d1.Binding))
		if earlier, seen := idOf[name]; seen && earlier != id {
			return fmt.Errorf("d1_databases: two databases with different IDs have the name %q: add [sql.OTHER] with binding = %q to %s", name, d1.Binding, bundle.ManifestName)
		}
		idOf[name] = id
		if id != "" {
			byID[id] = name
		}
		d := m.SQL[name]
		if d.Many {
			return fmt.Errorf("d1_databases: %s is one database, but [sql.%s] in %s has many = true: remove the entry, or give the table another name and binding", d1.Binding, name, bundle.ManifestName)
		}
		d.Binding = cmp.Or(d.Binding, d1.Binding)
		if p.hasOwnResourceIDs() {
			d.ID = cmp.Or(d.ID, id)
		}
		if d.Function == "" {
			d.MigrationsTable = cmp.Or(d.MigrationsTable, d1.MigrationsTable)
			if err := p.applyWranglerMigrations(c, d1, name, &d); err != nil {
				return err
			}
		}
		if m.SQL == nil {
			m.SQL = map[string]perigee.Database{}
		}
		m.SQL[name] = d
		p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: d1.Binding, Type: bindD1, Resource: name})
	}
	return nil
}
