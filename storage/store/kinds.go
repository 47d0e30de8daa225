package store

import "slices"

// bucketTables are the tables of the releases that stored only buckets.
var bucketTables = []string{"meta", "log", "requests", "buckets", "counts", "entries"}

// tableNames asks SQLite rather than replicatedTables, so that it also finds a table that is missing there.
func (tx *Tx) tableNames() (names []string) {
	for row := range tx.query(`SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite\_%' ESCAPE '\' ORDER BY name`) {
		names = append(names, row.ColumnText(0))
	}
	return names
}

// HasOnlyBuckets reports whether a copy of the buckets is a copy of all data.
func (tx *Tx) HasOnlyBuckets() bool {
	return len(tx.Settings().Cells.All()) == 0 && !slices.ContainsFunc(tx.tableNames(), func(name string) bool {
		return len(tx.Settings().Cells.All()) == 0 && !slices.Contains(bucketTables, name) && tx.queryInt("SELECT EXISTS (SELECT 1 FROM "+name+")") != 0
	})
}
