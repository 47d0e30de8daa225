package project

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func TestMigrationsInFoldersAreSelectedAsWranglerDoes(t *testing.T) {
	t.Parallel()
	const native = "name = 'shop'\nsource = 'a.js'\n[sql.main]\nmigrations = 'db'"
	const both = "main/9_a/migration.sql main/10_b/migration.sql"
	wrangler := func(pattern string) string {
		return `{"name": "shop", "main": "a.js", "d1_databases": [{"binding": "DB", "database_name": "main", "migrations_dir": "./db/", "migrations_pattern": "` + pattern + `"}]}`
	}
	for _, tt := range []struct{ file, text, packed, message string }{
		{"perigee.toml", native, both, ""},
		{"wrangler.json", wrangler("db/*/migration.sql"), both, ""},
		{"wrangler.json", wrangler(""), "", "set migrations_pattern"},
		{"wrangler.json", wrangler("other/*.sql"), "", "starts with its migrations_dir"},
	} {
		project := files{tt.file: tt.text, "a.js": "export default {}", "db/10_b/migration.sql": "", "db/9_a/migration.sql": "", "db/9_a/down.sql": ""}
		packed, message := packedMigrations(t, project.write(t))
		if packed != tt.packed || !strings.Contains(message, tt.message) || (tt.message == "" && strings.Contains(message, "not applied")) {
			t.Errorf("%s: got %q and the message %q", tt.text, packed, message)
		}
	}
}

func TestForgottenMigrationsKeyGetsWarning(t *testing.T) {
	t.Parallel()
	for tables, want := range map[string]bool{
		"[sql.main]":                     true,
		"":                               false,
		"[sql.main]\nfunction = 'other'": false,
		"[sql.logs]\n[sql.main]\nmigrations = 'migrations'": false,
	} {
		project := files{"perigee.toml": "name = 'shop'\nsource = 'a.js'\n" + tables, "a.js": "export default {}", "migrations/1.sql": ""}
		summary, _, err := describe(project.write(t))
		if err != nil || strings.Contains(summary, `add migrations = "migrations" under [sql.`) != want {
			t.Errorf("%q: got %s, %v", tables, summary, err)
		}
	}
}

// packedMigrations returns the migrations in the order in which a node applies them, and the notes or the error.
func packedMigrations(t *testing.T, dir string) (packed, message string) {
	p, err := Load(dir, Options{})
	if err != nil {
		return "", err.Error()
	}
	archive, err := p.Pack(nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := bundle.Read(archive.Open(), bundle.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	list, err := sqlapi.ReadMigrations(b.Migrations, sqlapi.AllFiles)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, m := range list {
		names = append(names, m.Name)
	}
	return strings.Join(names, " "), fmt.Sprint(archive.Notes)
}
