package bundle

import (
	"bytes"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/text/unicode/norm"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/manifest"
)

const (
	maxDatabases    = 32
	maxTenants      = 1_000_000
	minDatabaseSize = perigee.MiB
	minHistoryAge   = perigee.Duration(time.Hour)
	maxHistoryAge   = perigee.Duration(3650 * 24 * time.Hour)

	migrationsPrefix = "migrations/"
)

var bindingNamePattern = regexp.MustCompile(`^[\w$-]+$`)

// checkDatabases checks the tables under [sql].
func (c *manifestChecker) checkDatabases(m *perigee.Manifest) {
	if len(m.SQL) > maxDatabases {
		c.addProblem("sql", "there are %d databases: use at most %d", len(m.SQL), maxDatabases)
		return
	}

	databaseByFile := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(m.SQL)) {
		key, d := "sql."+name, m.SQL[name]
		c.addIfError(key, perigee.CheckLabel(name))

		file := d.File
		if file != "" {
			file = path.Clean(file)

			// The program may open an absolute path, but checkPath accepts only relative ones.
			if err := checkPath(strings.TrimPrefix(file, "/")); err != nil || file == "." {
				c.addProblem(key+".file", "%s is not a usable file name: use the path that the program opens, such as db.sqlite3", quote(d.File))
			}
		}
		if other := databaseByFile[file]; other != "" && file != "" {
			c.addProblem(key+".file", "the database %s has the same value: choose another", other)
		}
		databaseByFile[file] = name

		c.checkTenants(key, d)
		c.checkRouteBy(m, name)
		for _, other := range slices.Sorted(maps.Keys(m.SQL)) {
			if folder := m.SQL[other]; folder.Many && folder.File != "" && strings.HasPrefix(file, path.Clean(folder.File)+"/") {
				c.addProblem(key+".file", "the folder %s is for the tenants of %s: choose a path outside it", quote(folder.File), other)
			}
		}

		// The remaining keys apply only to the function that owns the database.
		if d.Function != "" {
			continue
		}
		if d.Size != 0 && d.Size < minDatabaseSize {
			c.addProblem(key+".size", "%s is too small: use %s or more", d.Size, minDatabaseSize)
		}
		c.checkHistory(key, d.History, d.HistorySize)

		// The key is optional and may name the manifest's own directory. checkPath rejects both cases.
		if err := checkPath(d.Migrations); d.Migrations != "" && cleanPath(d.Migrations) != "." && err != nil {
			c.addProblem(key+".migrations", "%v", err)
		}
		if t := d.MigrationsTable; len(t) > maxStoreLabel || strings.ContainsRune(t, 0) || strings.HasPrefix(strings.ToLower(t), "sqlite_") {
			c.addProblem(key+".migrations_table", "%s is not a usable table name: choose another, or omit it for d1_migrations", quote(t))
		}
	}
}

// checkTenants checks the keys many and max_databases, and those that cannot be combined with them.
func (c *manifestChecker) checkTenants(key string, d perigee.Database) {
	switch {
	case !d.Many && d.MaxDatabases != 0:
		c.addProblem(key+".max_databases", "this key needs many = true: add that, or remove it")
	case d.MaxDatabases < 0 || d.MaxDatabases > maxTenants:
		c.addProblem(key+".max_databases", "%d is out of range: use 1 to %d", d.MaxDatabases, maxTenants)
	}
	if !d.Many {
		return
	}

	if d.Function != "" || len(d.AllowedFunctions) > 0 {
		c.addProblem(key+".many", "tenants' databases cannot be shared: remove function and allowed_functions, and let other functions call the owner")
	}
	if d.Reads == "local" {
		c.addProblem(key+".reads", "a tenant's database has no local copies, because it moves to its users: remove this key")
	}
}

// checkRouteBy checks the key route_by of a database.
func (c *manifestChecker) checkRouteBy(m *perigee.Manifest, name string) {
	key, d := "sql."+name+".route_by", m.SQL[name]
	routesToo := func(other string) bool { return other < name && m.SQL[other].RouteBy != "" }
	switch {
	case d.RouteBy == "":
	case !d.Many:
		c.addProblem(key, "this key needs many = true: add that, or remove it")
	case m.Isolation == "single":
		c.addProblem(key, `with isolation = "single", all requests run at the function's primary: remove one of the two keys`)
	case slices.ContainsFunc(slices.Collect(maps.Keys(m.SQL)), routesToo):
		c.addProblem(key, "a request runs beside only one database: keep this key in one table")
	default:
		c.addIfError(key, manifest.CheckRouteBy(d.RouteBy))
	}
}

// migrationIgnoreRules keeps migrations out of the static files, if their directory is among them.
func migrationIgnoreRules(m *perigee.Manifest) (rules string) {
	for _, d := range m.SQL {
		if d.Migrations != "" {
			rules += IgnoreMigrations(cleanPath(m.Files), cleanPath(d.Migrations))
		}
	}
	return rules
}

// IgnoreMigrations returns an ignore rule for a directory of migrations, or "" if it is not within the static files.
func IgnoreMigrations(files, migrations string) string {
	rel, err := filepath.Rel(files, migrations)
	switch {
	case err != nil || !filepath.IsLocal(rel):
		return ""
	case rel == ".":
		return "\n/*.sql\n/*/migration.sql"
	}
	return "\n/" + globSpecials.Replace(filepath.ToSlash(rel)) + "/"
}

var globSpecials = strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`, "{", `\{`)

// WithMigrations returns the archive with migration files added. Their names are DATABASE/FILE.
func (a *Archive) WithMigrations(files map[string][]byte) (*Archive, error) {
	if len(files) == 0 {
		return a, nil
	}
	normalized := map[string][]byte{}
	for name, content := range files {
		normalized[norm.NFC.String(name)] = content
	}
	out, tree := bytes.NewBuffer(bytes.Clone(a.content[:len(a.content)-2*tarBlockSize])), newFileTree(Limits{})
	for _, name := range slices.Sorted(maps.Keys(normalized)) {
		size := int64(len(normalized[name]))
		header, err := encodeEntryHeaders(migrationsPrefix+name, size)
		if err == nil {
			err = tree.add(name, 0, size)
		}
		if err != nil {
			return nil, fmt.Errorf("migration %s: %w", quote(name), err)
		}
		out.Write(header)
		out.Write(normalized[name])
		out.Write(make([]byte, roundUpToBlock(size)-size))
	}
	out.Write(make([]byte, 2*tarBlockSize))
	content := out.Bytes()
	if size := int64(len(content)); size > maxArchiveBytes {
		return nil, fmt.Errorf("with its migrations, the bundle has %d MiB, and the limit is %d MiB: load large data with `perigee sql import`", size>>20, maxArchiveBytes>>20)
	}
	end := tarBlockSize + len(a.Wasm)

	extended := *a
	extended.Digest, extended.Size = digest.Sum(content), int64(len(content))
	extended.Wasm, extended.content = content[tarBlockSize:end:end], content
	return &extended, nil
}

// checkHistory checks the history keys of a database or a class of objects.
func (c *manifestChecker) checkHistory(key string, age perigee.Duration, size perigee.Bytes) {
	if age != 0 && (age < minHistoryAge || age > maxHistoryAge) {
		c.addProblem(key+".history", `%s is out of range: use "1h" to "3650d"`, age)
	}
	if size != 0 && size < minDatabaseSize {
		c.addProblem(key+".history_size", "%s is too small: use %s or more", size, minDatabaseSize)
	}
}
