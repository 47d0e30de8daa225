package pyproject

import (
	"bytes"
	"maps"
	"path"
	"slices"
	"strings"
)

// Parts of the header of a SQLite database (https://www.sqlite.org/fileformat.html).
const (
	sqliteMagic         = "SQLite format 3\x00"
	sqliteVersionOffset = 18 // the write version, followed by the read version
	sqliteVersionsWAL   = "\x02\x02"
	sqliteVersionsPlain = "\x01\x01"
)

// isReplicated reports whether a file is the local copy of a replicated database, or its journal.
func (c *collector) isReplicated(name string) bool {
	return slices.ContainsFunc(c.Databases, func(file string) bool {
		suffix, ok := strings.CutPrefix(name, path.Clean(file))
		return ok && slices.Contains([]string{"", "-journal", "-wal", "-shm"}, suffix)
	})
}

// adviseOnDatabases suggests a replicated database to a project that seems to need one.
func (c *collector) adviseOnDatabases() {
	const advice = "to write to it, add these lines to perigee.toml: [sql.main] file = %q (see docs/data/sql.md)"
	if len(c.Databases) > 0 {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(c.Files)) {
		switch content := c.Files[name]; {
		case isWithinDir(name, LibDir), slices.ContainsFunc(c.Include, func(included string) bool { return path.Clean(included) == name }):
		case bytes.HasPrefix(content, []byte(sqliteMagic)):
			c.warn("the SQLite database %s is read-only; "+advice+"; if the app only reads it, list it under include to silence this warning", name, name)
			return
		case path.Base(name) == "settings.py" && c.Files[djangoDatabase] == nil && usesOnlyDjangosDefaultDatabase(content):
			c.warn("Django's database is a file, and project files are read-only; "+advice+`, and above them release = "manage.py migrate --noinput"`, djangoDatabase)
			return
		}
	}
}

// djangoDatabase is the file in the settings that django-admin generates.
const djangoDatabase = "db.sqlite3"

func usesOnlyDjangosDefaultDatabase(settings []byte) bool {
	has := func(text string) bool { return bytes.Contains(settings, []byte(text)) }
	return has("django.db.backends.sqlite3") && has(djangoDatabase) && bytes.Count(settings, []byte("django.db.backends.")) == 1 &&
		!has("database_url") && !has("DATABASE_URL")
}

// convertWALDatabases makes SQLite databases in WAL mode readable for the engine, which lacks that mode and would report
// "file is not a database". Without a log, the modes differ only in two bytes of the header.
func (c *collector) convertWALDatabases() {
	for name, content := range c.Files {
		if !bytes.HasPrefix(content, []byte(sqliteMagic)) || len(content) < sqliteVersionOffset || !bytes.HasPrefix(content[sqliteVersionOffset:], []byte(sqliteVersionsWAL)) {
			continue
		}
		if exists(c.Dir, name+"-wal") {
			c.warn("the SQLite database %s cannot be opened, because its latest changes may be in %[1]s-wal: close the programs that use it, or run PRAGMA journal_mode=DELETE", name)
			continue
		}
		copy(content[sqliteVersionOffset:], sqliteVersionsPlain)
	}
}
