package pyproject

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestDatabaseLeavesWALModeUnlessItHasALog(t *testing.T) {
	const wal, plain = "SQLite format 3\x00\x10\x00\x02\x02pages", "SQLite format 3\x00\x10\x00\x01\x01pages"
	dir := write(t, files{"app.py": "", "closed.db": wal, "open.db": wal, "open.db-wal": "frames", "short.db": sqliteMagic})
	c, err := Collect(t.Context(), Config{Dir: dir, Entry: "app.py", Include: []string{"closed.db"}, Engine: testEngine})
	must(t, err)
	for name, want := range (files{"closed.db": plain, "open.db": wal, "short.db": sqliteMagic}) {
		if got := string(c.Files[name]); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
	if got := fmt.Sprint(c.Warnings); !strings.Contains(got, "open.db-wal") || strings.Contains(got, "closed.db") {
		t.Errorf("warnings: %s", got)
	}
}

func TestLocalCopyOfReplicatedDatabaseIsLeftOut(t *testing.T) {
	dir := write(t, files{"app.py": "", ".gitignore": "*.db", "data/app.db": sqliteMagic, "data/app.db-wal": "", "data/app.db.txt": ""})
	c, err := Collect(t.Context(), Config{Dir: dir, Entry: "app.py", Include: []string{"data"}, Databases: []string{"./data/app.db"}, Engine: testEngine})
	must(t, err)
	if got := slices.Sorted(maps.Keys(c.Files)); !slices.Equal(got, []string{"app.py", "data/app.db.txt"}) || len(c.Warnings) > 0 {
		t.Errorf("files %q, warnings %q", got, c.Warnings)
	}
}

func TestReplicatedDatabaseIsSuggestedForSQLiteFiles(t *testing.T) {
	const settings = "DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': BASE_DIR / 'db.sqlite3'}}"
	for _, tc := range []struct {
		project files
		want    string
	}{
		{files{"app.py": "", "data/app.db": sqliteMagic}, `[sql.main] file = "data/app.db"`},
		{files{"app.py": "", "site/settings.py": settings}, `[sql.main] file = "db.sqlite3"`},
		{files{"app.py": "", "site/settings.py": settings + "\nDATABASES['default'] = dj_database_url.config()"}, "[]"},
	} {
		c, err := Collect(t.Context(), Config{Dir: write(t, tc.project), Entry: "app.py", Engine: testEngine})
		must(t, err)
		if got := fmt.Sprint(c.Warnings); !strings.Contains(got, tc.want) {
			t.Errorf("got %s, want %s", got, tc.want)
		}
	}
}
