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
)

const (
	maxDatabases     = 32
	minDatabaseSize  = perigee.MiB
	minHistoryAge    = perigee.Duration(time.Hour)
	maxHistoryAge    = perigee.Duration(3650 * 24 * time.Hour)
	maxDatabaseLabel = 128 // bytes of a binding, an ID or a table name

	migrationsPrefix = "migrations/"
)

var bindingNamePattern = regexp.MustCompile(`^[\w$-]+$`)

// checkDatabases checks the tables under [sql].
func (c *manifestChecker) checkDatabases(m *perigee.Manifest) {
	if len(m.SQL) > maxDatabases {
		c.addProblem("sql", "there are %d databases: use at most %d", len(m.SQL), maxDatabases)
		return
	}
	used := map[[2]string]string{}
	for _, name := range slices.Sorted(maps.Keys(m.SQL)) {
		key, d := "sql."+name, m.SQL[name]
		if err := perigee.CheckLabel(name); err != nil {
			c.addProblem(key, "%v", err)
		}
		c.checkOneOf(key+".reads", d.Reads, "primary", "local")
		if d.Reads == "local" && d.Function != "" {
			c.addProblem(key+".reads", "only the owner of a database can read it locally: remove this key")
		}
		file := d.File
		if file != "" {
			file = path.Clean(file)
			if err := checkPath(strings.TrimPrefix(file, "/")); err != nil || file == "." {
				c.addProblem(key+".file", "%s is not a usable file name: use the path that the program opens, such as db.sqlite3", quote(d.File))
			}
		}
		for _, value := range [][2]string{{"file", file}, {"binding", d.Binding}, {"id", d.ID}} {
			if other := used[value]; other != "" && value[1] != "" {
				c.addProblem(key+"."+value[0], "the database %s has the same value: choose another", other)
			}
			used[value] = name
		}
		if d.Binding != "" && (len(d.Binding) > maxDatabaseLabel || !bindingNamePattern.MatchString(d.Binding)) {
			c.addProblem(key+".binding", "%s is not a valid name: use letters, digits and underscores, as in DB", quote(d.Binding))
		}
		if len(d.ID) > maxDatabaseLabel {
			c.addProblem(key+".id", "the ID has %d bytes: use at most %d", len(d.ID), maxDatabaseLabel)
		}
		if d.Function != "" {
			c.checkBorrowedDatabase(key, m.Name, d)
			continue
		}
		if d.Size != 0 && d.Size < minDatabaseSize {
			c.addProblem(key+".size", "%s is too small: use %s or more", d.Size, minDatabaseSize)
		}
		if d.History != 0 && (d.History < minHistoryAge || d.History > maxHistoryAge) {
			c.addProblem(key+".history", `%s is out of range: use "1h" to "3650d"`, d.History)
		}
		if d.HistorySize != 0 && d.HistorySize < minDatabaseSize {
			c.addProblem(key+".history_size", "%s is too small: use %s or more", d.HistorySize, minDatabaseSize)
		}
		if err := checkPath(d.Migrations); d.Migrations != "" && cleanPath(d.Migrations) != "." && err != nil {
			c.addProblem(key+".migrations", "%v", err)
		}
		if t := d.MigrationsTable; len(t) > maxDatabaseLabel || strings.ContainsRune(t, 0) || strings.HasPrefix(strings.ToLower(t), "sqlite_") {
			c.addProblem(key+".migrations_table", "%s is not a usable table name: choose another, or omit it for d1_migrations", quote(t))
		}
		c.checkFunctionPatterns(key+".allowed_functions", d.AllowedFunctions)
	}
}

func (c *manifestChecker) checkBorrowedDatabase(key, self string, d perigee.Database) {
	if err := perigee.CheckLabel(d.Function); err != nil {
		c.addProblem(key+".function", "%v", err)
	} else if d.Function == self {
		c.addProblem(key+".function", "this key names another function that owns the database: remove it")
	}
	if d.History != 0 || d.HistorySize != 0 || d.StoredAs != "" {
		c.addProblem(key, "only the owner sets history, history_size and stored_as: move them to the manifest of %s", quote(d.Function))
	}
	if d.Size != 0 || d.Migrations != "" || d.MigrationsTable != "" || len(d.AllowedFunctions) > 0 {
		c.addProblem(key, "only the owner sets size, migrations, migrations_table and allowed_functions: move them to the manifest of %s", quote(d.Function))
	}
}

// isolateDatabases makes an environment share databases only with the same environment of other functions.
func isolateDatabases(all map[string]perigee.Database, e perigee.Environment) {
	for name, d := range all {
		allowed := d.AllowedFunctions
		d.ID, d.AllowedFunctions = "", nil
		if d.Function != "" {
			d.Function = Counterpart(d.Function, e) // if that name is too long, the environment gets a database of its own
		}
		for _, pattern := range allowed {
			if other := Counterpart(pattern, e); other != "" {
				d.AllowedFunctions = append(d.AllowedFunctions, other)
			}
		}
		all[name] = d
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
	return &Archive{Digest: digest.Sum(content), Size: int64(len(content)), Wasm: content[tarBlockSize:end:end], Notes: a.Notes, Added: a.Added, content: content, layerFiles: a.layerFiles}, nil
}
