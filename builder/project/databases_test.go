package project

import (
	"encoding/json"
	"io/fs"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

func TestDatabasesAndMigrations(t *testing.T) {
	const id = "5f0c1d52-0000-4000-8000-000000000001"
	worker := files{
		"wrangler.json": `{"name": "shop", "main": "a.js", "assets": {"directory": "."}, "d1_databases": [
			{"binding": "DB", "database_name": "Shop_DB", "database_id": "` + id + `", "migrations_table": "log"},
			{"binding": "SAME", "database_name": "alias", "database_id": "` + id + `"}],
			"env": {"staging": {"d1_databases": [{"binding": "DB", "database_name": "test", "database_id": "<ID>", "migrations_dir": "db/[sql]"}]}}}`,
		"a.js": "export default {}", "migrations/0001_a.sql": "SELECT 1", "migrations/meta/journal.json": "{}",
	}
	staging := worker.with(files{"db/[sql]/1.sql": "SELECT 2", ".assetsignore": "/migrations"}) // production's would be published
	module := files{
		"perigee.toml": "name = 'shop'\nwasm = 'a.wasm'\nfiles = 'www'\n[sql.main]\nmigrations = 'www'\nallowed_functions = ['report']\n[sql.users]\nfunction = 'login'",
		"a.wasm":       "x", "www/1.sql": "SELECT 1", "www/index.html": "",
	}
	preview := perigee.Environment{Name: perigee.PreviewEnvironment, Branch: "x"}
	for _, tt := range []struct {
		files       files
		environment perigee.Environment
		sql, packed string
	}{
		{worker, perigee.Environment{}, `{"shop-db":{"binding":"DB","migrations":"migrations","migrations_table":"log","id":"` + id + `"}}`, "shop-db/0001_a.sql"},
		{worker, preview, `{"shop-db":{"binding":"DB","migrations":"migrations","migrations_table":"log"}}`, "shop-db/0001_a.sql"},
		{staging, perigee.Environment{Name: "staging"}, `{"test":{"binding":"DB","migrations":"db/[sql]"}}`, "test/1.sql"},
		{module, perigee.Environment{Name: "staging"}, `{"main":{"migrations":"www","allowed_functions":["report-staging"]},"users":{"function":"login-staging"}}`, "main/1.sql"},
	} {
		p, err := Load(tt.files.write(t), Options{Environment: tt.environment})
		if err != nil {
			t.Fatal(err)
		}
		archive, err := p.Pack(nil)
		if err != nil {
			t.Fatal(err)
		}
		b, err := bundle.Read(archive.Open(), bundle.Limits{})
		if err != nil || b.Digest != archive.Digest {
			t.Fatal(err)
		}
		packed, _ := fs.Glob(b.Migrations, "*/*")
		if sql, _ := json.Marshal(p.Manifest.SQL); string(sql) != tt.sql || strings.Join(packed, " ") != tt.packed {
			t.Errorf("%v: got %s and %v", tt.environment, sql, packed)
		}
		_, file, _ := strings.Cut(tt.packed, "/")
		_ = fs.WalkDir(b.Files, ".", func(path string, _ fs.DirEntry, _ error) error {
			if strings.HasSuffix(path, file) {
				t.Errorf("%s is a static file", path)
			}
			return nil
		})
	}
	if summary, _, err := describe(files{"index.js": "import m from './query_compiler_bg.wasm?module'; export default () => m", "query_compiler_bg.wasm": "x"}.write(t)); !strings.Contains(summary, "Prisma Client cannot run") {
		t.Errorf("no warning about Prisma: %s, %v", summary, err)
	}
	for table, want := range map[string]string{
		"[sql.main]\nmigrations = 'missing'":               "does not exist",
		"[sql.Main]":                                       "sql.Main",
		"[sql.a]\nfile = 'x.db'\n[sql.b]\nfile = './x.db'": "has the same value",
		"[sql.a]\nfunction = 'b'\nsize = '1GiB'":           "only the owner",
		"[sql.a]\nroute_by = 'subdomain'":                  "needs many = true",
		"[sql.a]\nmany = true\nroute_by = '/*/a'":          "ends in the name",
		"sql.a = {many = true, route_by = '/*'}\nsql.b = {many = true, route_by = '/b/*'}": "sql.b.route_by",
		"[sql.a]\nmigrations = '../up'": "sql.a.migrations",
	} {
		if _, _, err := describe(files{"perigee.toml": "name = 'shop'\nwasm = 'a.wasm'\n" + table, "a.wasm": "x"}.write(t)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", table, err)
		}
	}
}

func TestOnlyProgramsWithManyDatabasesGetTheirBinding(t *testing.T) {
	const wrangler = `{"name": "shop", "main": "a.js", "d1_databases": [{"binding": "DB", "database_name": "main"}]}`
	worker := files{"wrangler.json": wrangler, "a.js": "export default {}"}
	for manifest, hasMany := range map[string]bool{"": false, "[sql.tenants]\nmany = true": true} {
		_, text, err := describe(worker.with(files{"perigee.toml": manifest}).write(t))
		if err != nil || strings.Contains(text, `"TENANTS": Perigee.Databases`) != hasMany || strings.Contains(text, "perigee-database") != hasMany {
			t.Errorf("%q: the declarations or the script are wrong: %v", manifest, err)
		}
	}

	_, _, err := describe(worker.with(files{"perigee.toml": "[sql.tenants]\nmany = true\nbinding = 'DB'"}).write(t))
	if err == nil || !strings.Contains(err.Error(), "DB is one database") {
		t.Errorf("a D1 database with many = true: %v", err)
	}
}
