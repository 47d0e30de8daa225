package project

import (
	"os"
	"path"
	"path/filepath"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// maxSchemaBytes keeps a dump with data out of the bundle.
const maxSchemaBytes = 1 << 20

// findSchema returns the path and the text of the schema.sql on which a database's migrations may build, or "". Projects
// tell their users to load such a file by hand.
func (p *Project) findSchema(database string) (file, text string) {
	parent := filepath.Dir(p.MigrationsDir(database))
	beside, _ := filepath.Rel(p.realDir, parent) // cannot fail: both paths are absolute
	dirs := []string{filepath.ToSlash(beside), ".", "db", "database", "sql", "src", "src/db"}

	// Among several databases, only the file's place tells which one it is for.
	for other := range p.Manifest.SQL {
		if other == database {
			continue
		}
		if beside == "." || filepath.Dir(p.MigrationsDir(other)) == parent {
			return "", ""
		}
		dirs = dirs[:1]
	}

	for _, dir := range dirs {
		entries := p.layoutSelector().Find(path.Join(dir, sqlapi.SchemaFile))
		if len(entries) != 1 || entries[0].Reason != "" || entries[0].Size > maxSchemaBytes {
			continue
		}

		// A file that is not text is no schema.
		dir = filepath.Join(p.realDir, dir)
		if found, _ := sqlapi.ReadMigrations(os.DirFS(dir), sqlapi.SchemaFile); len(found) == 1 {
			return filepath.Join(dir, sqlapi.SchemaFile), found[0].SQL
		}
	}
	return "", ""
}
