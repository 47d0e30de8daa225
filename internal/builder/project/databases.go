package project

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/storage/sqlapi"
)

// defaultMigrationsDir is Wrangler's.
const defaultMigrationsDir = "migrations"

// databaseIDPattern matches the random UUIDs that Cloudflare assigns, but not the placeholders that templates share.
var databaseIDPattern = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)

func isRealDatabaseID(id string) bool {
	return databaseIDPattern.MatchString(id) && !strings.HasPrefix(id, "00000000-")
}

// applyWranglerDatabases declares the D1 databases. A table of perigee.toml with the same binding or name takes precedence.
func (p *Project) applyWranglerDatabases(c *wrangler.Config) error {
	m := p.Manifest
	byID, idOf := map[string]string{}, map[string]string{}
	p.migrationDirs = map[string]string{}
	for _, d1 := range c.D1Databases {
		if slices.Contains(m.Wrangler.Ignore, d1.Binding) {
			continue
		}
		id := ""
		if isRealDatabaseID(d1.ID) {
			id = d1.ID
		}
		name := cmp.Or(byID[id], toDNSLabel(d1.Name), toDNSLabel(d1.Binding))
		for declared, d := range m.SQL {
			if d.Binding == d1.Binding {
				name = declared
			}
		}
		if earlier, seen := idOf[name]; seen && earlier != id {
			return fmt.Errorf("d1_databases: two databases with different IDs have the name %q: add [sql.OTHER] with binding = %q to %s", name, d1.Binding, bundle.ManifestName)
		}
		if idOf[name] = id; id != "" {
			byID[id] = name
		}
		d := m.SQL[name]
		d.Binding = cmp.Or(d.Binding, d1.Binding)
		// The top level's ID is production's.
		if e := p.options.Environment; e.Name == "" || m.Wrangler.Environment != "" && !e.IsPreview() {
			d.ID = cmp.Or(d.ID, id)
		}
		if d.Function == "" {
			d.MigrationsTable = cmp.Or(d.MigrationsTable, d1.MigrationsTable)
			if dir := p.wranglerMigrationsDir(c, d1); d.Migrations == "" && isDir(p.realDir, dir) {
				d.Migrations = manifestPath(dir, defaultMigrationsDir)
				p.migrationDirs[name] = dir
			} else if d.Migrations == "" && d1.MigrationsDir != "" {
				p.warn("%s: the migrations_dir of %s, %s, does not exist, so no migrations are applied", c.File, d1.Binding, dir)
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

// wranglerMigrationsDir returns the directory relative to Dir. A build that generates the configuration may copy the path
// unchanged, and Wrangler applies migrations from the original.
func (p *Project) wranglerMigrationsDir(c *wrangler.Config, d1 wrangler.D1Database) string {
	written := cmp.Or(d1.MigrationsDir, defaultMigrationsDir)
	if dir := p.relativeToProject(c.File, written); isDir(p.realDir, dir) || filepath.IsAbs(written) {
		return dir
	}
	return filepath.Clean(written)
}

// bindDatabases puts the databases that have no binding yet on env. bind adds a binding under the conventional name.
func (p *Project) bindDatabases(bind func(kind, name, resource string)) {
	for _, name := range slices.Sorted(maps.Keys(p.Manifest.SQL)) {
		switch given := p.Manifest.SQL[name].Binding; {
		case given == "":
			bind(bindD1, name, name)
		case p.bindingByName(given).Name == "" && !p.hasVariable(given):
			p.jsRuntimeConfig.Bindings = append(p.jsRuntimeConfig.Bindings, binding{Name: given, Type: bindD1, Resource: name})
		case p.bindingByName(given).Type != bindD1 && !source.IsPython(p.Manifest.Source):
			p.warn("env.%s is already defined, so the database %s is not available under that name", given, name)
		}
	}
}

// prismaEnginePattern matches the WebAssembly modules of Prisma Client.
var prismaEnginePattern = regexp.MustCompile(`query_(compiler|engine)\w*_bg[\w.]*\.wasm`)

// prismaWarnings warns about Prisma Client, whose first query would otherwise fail without naming the cause.
func prismaWarnings(inputs []string) []string {
	if i := slices.IndexFunc(inputs, prismaEnginePattern.MatchString); i >= 0 {
		return []string{fmt.Sprintf("Prisma Client cannot run, because %s needs WebAssembly inside JavaScript: use Drizzle, Kysely or plain SQL", filepath.Base(inputs[i]))}
	}
	return nil
}

// MigrationsDir returns the directory with the migrations of a database, or "" if it has none.
func (p *Project) MigrationsDir(database string) string {
	if dir := cmp.Or(p.migrationDirs[database], p.Manifest.SQL[database].Migrations); dir != "" {
		return filepath.Join(p.realDir, dir)
	}
	return ""
}

// migrationIgnoreRules keeps the migrations out of the static files.
func (p *Project) migrationIgnoreRules() (rules string) {
	for name := range p.Manifest.SQL {
		if dir := p.MigrationsDir(name); dir != "" {
			rules += bundle.IgnoreMigrations(filepath.Join(p.realDir, p.staticDir), dir)
		}
	}
	return rules
}

// addMigrations adds the migrations of all databases to an archive.
func (p *Project) addMigrations(archive *bundle.Archive) (*bundle.Archive, error) {
	files := map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(p.Manifest.SQL)) {
		dir := p.MigrationsDir(name)
		if dir == "" {
			continue
		}
		list, err := sqlapi.ReadMigrations(os.DirFS(dir))
		if errors.Is(err, fs.ErrNotExist) && !exists(dir) {
			return nil, fmt.Errorf("sql.%s.migrations: the directory %s does not exist: create it, or correct the path", name, dir)
		} else if err != nil {
			return nil, fmt.Errorf("read the migrations in %s: %w", dir, err)
		}
		for _, migration := range list {
			files[name+"/"+migration.Name] = []byte(migration.SQL)
			p.Inputs = append(p.Inputs, filepath.Join(dir, migration.Name))
		}
		if nested, _ := fs.Glob(os.DirFS(dir), "*/*.sql"); len(nested) > 0 { // the pattern is valid
			archive.Notes = append(archive.Notes, fmt.Sprintf("%s is not applied, because only the .sql files directly in %s are migrations", nested[0], dir))
		}
	}
	return archive.WithMigrations(files)
}
