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
