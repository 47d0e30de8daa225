package project

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// defaultMigrationsDir is Wrangler's.
const defaultMigrationsDir = "migrations"

// migrationFiles selects the migrations of a database.
type migrationFiles struct {
	dir     string // relative to Dir
	pattern string // relative to dir
}

// applyWranglerMigrations gives a database the migrations that Wrangler would apply, unless the manifest names others.
func (p *Project) applyWranglerMigrations(c *wrangler.Config, d1 wrangler.D1Database, name string, d *perigee.Database) error {
	if d.Migrations != "" {
		return nil
	}
	files := migrationFiles{p.wranglerMigrationsDir(c, d1), sqlapi.FlatMigrations}
	if p.cf != nil { // its configuration has no key that could select folders
		files.pattern = ""
	}
	if !isDir(p.realDir, files.dir) {
		if d1.MigrationsDir != "" {
			p.refuseDeploy("%s: the migrations_dir of %s, %s, does not exist, so the database would lack its tables: create the directory, correct the path, or remove the key", c.File, d1.Binding, files.dir)
		}
		return nil
	}
	if d1.MigrationsPattern != "" {
		clean := func(written string) string { return path.Clean(strings.ReplaceAll(written, `\`, "/")) }
		dir := clean(cmp.Or(d1.MigrationsDir, defaultMigrationsDir))
		pattern, within := strings.CutPrefix(clean(d1.MigrationsPattern), dir+"/")
		if (!within && dir != ".") || !doublestar.ValidatePattern(pattern) {
			return fmt.Errorf("d1_databases: the migrations_pattern of %s must be a glob pattern that starts with its migrations_dir, such as %q", d1.Binding, path.Join(dir, sqlapi.FolderMigrations))
		}
		files.pattern = pattern
	}
	d.Migrations, p.wranglerMigrations[name] = manifestPath(files.dir, defaultMigrationsDir), files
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

// MigrationsDir returns the directory with the migrations of a database, or "" if it has none.
func (p *Project) MigrationsDir(database string) string {
	if dir := cmp.Or(p.wranglerMigrations[database].dir, p.Manifest.SQL[database].Migrations); dir != "" {
		return filepath.Join(p.realDir, dir)
	}
	return ""
}

// isMigrationsDir reports whether a path in the project is the MigrationsDir of a database.
func (p *Project) isMigrationsDir(name string) bool {
	for database := range p.Manifest.SQL {
		if p.MigrationsDir(database) == filepath.Join(p.realDir, name) {
			return true
		}
	}
	return false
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

// Migrations reads the migrations of a database that has a MigrationsDir.
func (p *Project) Migrations(database string) ([]sqlapi.Migration, error) {
	dir := os.DirFS(p.MigrationsDir(database))
	pattern := cmp.Or(p.wranglerMigrations[database].pattern, sqlapi.DefaultPattern(dir))
	list, err := sqlapi.ReadMigrations(dir, pattern)
	if err != nil {
		return nil, fmt.Errorf("read the migrations in %s: %w", p.MigrationsDir(database), err)
	}
	return list, nil
}

// addMigrations adds the migrations of all databases to an archive.
func (p *Project) addMigrations(archive *bundle.Archive) (*bundle.Archive, error) {
	files := map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(p.Manifest.SQL)) {
		dir := p.MigrationsDir(name)
		if dir == "" {
			continue
		}
		list, err := p.Migrations(name)
		if errors.Is(err, fs.ErrNotExist) && !exists(dir) {
			return nil, fmt.Errorf("sql.%s.migrations: the directory %s does not exist: create it, or correct the path", name, dir)
		} else if err != nil {
			return nil, err
		}
		for _, migration := range list {
			files[name+"/"+migration.Name] = []byte(migration.SQL)
			p.Inputs = append(p.Inputs, filepath.Join(dir, migration.Name))
		}
		if file, schema := p.findSchema(name); file != "" && len(list) > 0 {
			files[name+"/"+sqlapi.BundledSchema] = []byte(schema)
			p.Inputs = append(p.Inputs, file)
		}
		if note := p.skippedMigrationNote(name, list); note != "" {
			archive.Notes = append(archive.Notes, note)
		}
	}
	if note := p.undeclaredMigrationsNote(); note != "" {
		archive.Notes = append(archive.Notes, note)
	}
	return archive.WithMigrations(files)
}

// undeclaredMigrationsNote warns if a project has a database and SQL files in a usual place, but nothing to apply them.
func (p *Project) undeclaredMigrationsNote() string {
	if p.Manifest.Release != "" {
		return ""
	}
	for _, name := range slices.Sorted(maps.Keys(p.Manifest.SQL)) {
		if p.Manifest.SQL[name].Function != "" || p.MigrationsDir(name) != "" {
			continue
		}
		for _, dir := range []string{defaultMigrationsDir, "db/migrations", "drizzle", "prisma/migrations"} {
			fsys := os.DirFS(filepath.Join(p.realDir, dir))
			if found, _ := doublestar.Glob(fsys, sqlapi.DefaultPattern(fsys)); len(found) > 0 && !p.isMigrationsDir(dir) { // the pattern is valid
				return fmt.Sprintf("the .sql files in %s are not applied: add migrations = %[1]q under [sql.%s] in perigee.toml, unless your program applies them itself", dir, name)
			}
		}
	}
	return ""
}

// skippedMigrationNote explains why a file that looks like a migration is not in the list, or returns "".
func (p *Project) skippedMigrationNote(database string, list []sqlapi.Migration) string {
	dir := p.MigrationsDir(database)
	flat, _ := fs.Glob(os.DirFS(dir), "[^.]*.sql") // the patterns are valid
	nested, _ := fs.Glob(os.DirFS(dir), "[^.]*/*.sql")
	skipped := slices.DeleteFunc(append(flat, nested...), func(name string) bool { // a folder may also have a down.sql
		return slices.ContainsFunc(list, func(m sqlapi.Migration) bool {
			return m.Name == name || (path.Dir(name) != "." && path.Dir(m.Name) == path.Dir(name))
		})
	})
	switch pattern := p.wranglerMigrations[database].pattern; {
	case len(skipped) == 0:
		return ""
	case pattern != "":
		return fmt.Sprintf("%s is not applied, because only %s are migrations: set migrations_pattern to select other files", skipped[0], filepath.Join(dir, pattern))
	}
	return fmt.Sprintf("%s is not applied, because only the .sql files directly in %s are migrations, or %s if there are none", skipped[0], dir, sqlapi.FolderMigrations)
}
