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

// SQLiteFiles returns the SQLite databases among the project's own files.
func (c *Contents) SQLiteFiles() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.Files)), func(name string) bool {
		return isWithinDir(name, LibDir) || !bytes.HasPrefix(c.Files[name], []byte(sqliteMagic))
	})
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
