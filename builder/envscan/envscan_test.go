package envscan

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func namesIn(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		file := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return strings.Join(DatabaseURLs(dir, Files(dir)), " ")
}

func TestFindsReadsInEveryLanguage(t *testing.T) {
	for code, want := range map[string]string{
		`new Pool({ connectionString: process.env.DATABASE_URL })`: "DATABASE_URL",
		`if (c.env.REDIS_URL === "") fail()`:                       "REDIS_URL",
		`Deno.env.get("MONGODB_URI")`:                              "MONGODB_URI",
		"const {\r\n  AMQP_URL,\r\n  PORT\r\n} = process.env;":     "AMQP_URL",
		`os.environ['DATABASE_URL'], os.getenv("REDIS_URL")`:       "DATABASE_URL REDIS_URL",
		`DATABASES = {"default": dj_database_url.config()}`:        "DATABASE_URL",
		`os.LookupEnv("MYSQL_DSN")`:                                "MYSQL_DSN",
		`std::env::var("DATABASE_URL")`:                            "DATABASE_URL",
		`ENV.fetch("REDIS_URL")`:                                   "REDIS_URL",
		`url = env("POSTGRES_PRISMA_URL")`:                         "POSTGRES_PRISMA_URL",

		`// process.env.DATABASE_URL`:                                      "",
		`DATABASE_URL = "sqlite:///app.db"`:                                "",
		`app.config["SQLALCHEMY_DATABASE_URI"]`:                            "",
		`process.env.DB_URL ??= "file:x"; open(process.env.DB_URL)`:        "",
		`env.TEST_DATABASE_URL, env.UPSTASH_REDIS_REST_URL, env.PHOTO_URL`: "",
		`env.DATABASE_URL_PREFIX`:                                          "",
	} {
		if got := namesIn(t, map[string]string{"src/app.js": code}); got != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

func TestSkipsPackagesTestsAndTools(t *testing.T) {
	files := map[string]string{"other/perigee.toml": ""}
	for _, name := range strings.Fields("node_modules/pg/index.js .venv/a.py tests/a.py a_test.go drizzle.config.ts README.md other/a.js") {
		files[name] = "env.DATABASE_URL"
	}
	if got := namesIn(t, files); got != "" {
		t.Errorf("got %q", got)
	}
}

func TestExampleFileCountsIfTheCodeDeclaresTheName(t *testing.T) {
	got := namesIn(t, map[string]string{
		".env.example": "\ufeffDATABASE_URL=\r\nREDIS_URL=redis://localhost\r\nMONGO_URL=\r\n",
		"env.ts":       "z.object({ REDIS_URL: z.string() })",
		"settings.py":  "class Settings(BaseSettings):\n    database_url: str\n",
	})
	if got != "DATABASE_URL REDIS_URL" {
		t.Errorf("got %q", got)
	}
}

func FuzzScan(f *testing.F) {
	f.Add([]byte(`process.env.DATABASE_URL_URL = env["DB_DSN"]`))
	f.Fuzz(func(t *testing.T, code []byte) {
		read := map[string]bool{}
		scan(code, nil, read, map[string]bool{})
		for name := range read {
			if !isDatabaseURL(name) {
				t.Errorf("found %q", name)
			}
		}
	})
}
