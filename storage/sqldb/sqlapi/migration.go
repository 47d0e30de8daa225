package sqlapi

import (
	"cmp"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// DefaultMigrationsTable is the table in which Wrangler records migrations.
const DefaultMigrationsTable = "d1_migrations"

// A project's migrations may build on a file that creates the first tables. Among the migrations in a bundle, that file
// is hidden, so ReadMigrations skips it.
const (
	SchemaFile    = "schema.sql"
	BundledSchema = "." + SchemaFile
)

// Migration is a file of SQL statements. Its name identifies it.
type Migration struct {
	Name string `json:"name"`
	SQL  string `json:"sql"`
}

// AppliedMigration is a row of the migrations table.
type AppliedMigration struct {
	Name      string `json:"name"`
	AppliedAt string `json:"applied_at"`
}

// MigrationReport lists the migrations that one call has applied.
type MigrationReport struct {
	Applied []string `json:"applied"`
	Before  string   `json:"before,omitempty"` // the bookmark from before them; "" if the database was empty
}

// CellMigrations says which tenants in one cell lack migrations of the live revision.
type CellMigrations struct {
	Cell         uint16         `json:"cell"`
	Node         perigee.NodeID `json:"node,omitempty"` // its leader
	Jurisdiction string         `json:"jurisdiction,omitempty"`

	Databases int                `json:"databases"`
	Unchecked int                `json:"unchecked"` // the leader has yet to find out whether these are behind
	Behind    int                `json:"behind"`
	Failing   int                `json:"failing"`            // those that are behind, and whose latest attempt has failed
	Failures  []MigrationFailure `json:"failures,omitempty"` // the first ones by name

	AwaitsRollout bool   `json:"awaits_rollout,omitempty"` // only the databases that are used are migrated for now
	Error         string `json:"error,omitempty"`          // why the cell makes no progress, or has not answered
}

// MigrationFailure says why the database of a tenant cannot be migrated.
type MigrationFailure struct {
	Name      string `json:"name"`
	Migration string `json:"migration,omitempty"` // FILE:LINE, if one statement is at fault
	Cause     string `json:"cause,omitempty"`     // "" outside the database's jurisdiction, because it may quote a row
}

// CheckKeepsMigrations refuses a request that drops or renames the table of migrations, which may be "" for the default. It is
// for libSQL clients, because a schema tool removes every table that its own schema lacks.
func (r *Request) CheckKeepsMigrations(table string) *Error {
	table = cmp.Or(table, DefaultMigrationsTable)
	for i, s := range r.Statements {
		for script := s.SQL; script != ""; script = script[StatementEnd(script):] {
			if strings.EqualFold(removedTable(script), table) {
				e := Errorf(CodeMisuse, Invalid, "%s records the applied migrations, and without it the next deploy would repeat them: exclude it from "+
					"your schema tool, in Drizzle Kit with tablesFilter: ['!%[1]s'], or drop it with `perigee sql exec`", table)
				e.Statement = i
				return e
			}
		}
	}
	return nil
}

// removedTable returns the table that the first statement of a script drops or renames, or "".
func removedTable(script string) string {
	verb, start := FirstToken(script)
	if verb != "DROP" && verb != "ALTER" {
		return ""
	}
	var words []string
	for token := range tokens(script[start:StatementEnd(script)]) {
		words = append(words, Unquote(token))
	}
	skip := func(prefix ...string) bool {
		found := len(words) > len(prefix) && slices.EqualFunc(words[:len(prefix)], prefix, strings.EqualFold)
		if found {
			words = words[len(prefix):]
		}
		return found
	}
	if !skip(verb, "TABLE") {
		return ""
	}
	skip("IF", "EXISTS")
	skip("main", ".")
	if name := words[0]; verb == "DROP" || skip(name, "RENAME", "TO") {
		return name
	}
	return ""
}

// Patterns for ReadMigrations.
const (
	FlatMigrations   = "*.sql"
	FolderMigrations = "*/migration.sql" // as Drizzle 1.0 and Prisma write them
	AllFiles         = "**"
)

// DefaultPattern returns FolderMigrations for a directory without FlatMigrations.
func DefaultPattern(dir fs.FS) string {
	if flat, err := ReadMigrations(dir, FlatMigrations); err != nil || len(flat) > 0 {
		return FlatMigrations
	}
	return FolderMigrations
}

// ReadMigrations reads the files that match a glob pattern, except hidden ones. Their paths are their names. They are
// ordered by each part of the path: by its leading number, then by its text.
func ReadMigrations(dir fs.FS, pattern string) ([]Migration, error) {
	if _, err := fs.ReadDir(dir, "."); err != nil {
		return nil, err
	}
	names, err := doublestar.Glob(dir, pattern, doublestar.WithFilesOnly(), doublestar.WithFailOnIOErrors())
	if err != nil {
		return nil, err
	}
	var list []Migration
	for _, name := range names {
		if strings.Contains("/"+name, "/.") {
			continue
		}
		text, err := fs.ReadFile(dir, name)
		if err != nil {
			return nil, err
		}
		text = strict.NormalizeEncoding(text)
		if !utf8.Valid(text) || slices.Contains(text, 0) {
			return nil, fmt.Errorf("%s is not UTF-8 text: save it with that encoding", name)
		}
		list = append(list, Migration{name, EndCommentsAtCR(string(text))})
	}
	slices.SortFunc(list, func(a, b Migration) int {
		return slices.CompareFunc(strings.Split(a.Name, "/"), strings.Split(b.Name, "/"), compareNames)
	})
	return list, nil
}

func compareNames(a, b string) int {
	number := func(name string) (digits string, missing int) {
		digits = name[:len(name)-len(strings.TrimLeft(name, "0123456789"))]
		if digits == "" {
			missing = 1
		}
		return strings.TrimLeft(digits, "0"), missing
	}
	x, xMissing := number(a)
	y, yMissing := number(b)
	return cmp.Or(cmp.Compare(xMissing, yMissing), cmp.Compare(len(x), len(y)), cmp.Compare(x, y), cmp.Compare(a, b))
}

// Replacement is the result of an import or a restore.
type Replacement struct {
	Before string    `json:"before,omitempty"` // the bookmark that undoes it; "" if there is none
	After  string    `json:"after"`
	Until  time.Time `json:"until,omitzero"` // Before can be restored until then at least; zero if that is not assured
}

// History describes the earlier versions of a database.
type History struct {
	Since      time.Time        `json:"since,omitzero"` // every time from here on can be restored
	Bytes      int64            `json:"bytes"`
	MaxAge     perigee.Duration `json:"max_age"`
	MaxBytes   int64            `json:"max_bytes"`
	UndoPoints []UndoPoint      `json:"undo_points"`
}

// UndoPoint is the version before an import, a restore, a migration or a release command.
type UndoPoint struct {
	Bookmark string    `json:"bookmark"`
	Bytes    int64     `json:"bytes"`             // of the database
	Replaced time.Time `json:"replaced,omitzero"` // zero for the present version
	Until    time.Time `json:"until"`
}
