package store

import (
	"slices"
	"testing"
)

// A table that is missing here would be left out of every backup and of every new replica.
func TestSnapshotsHaveEveryTableAndColumn(t *testing.T) {
	must(t, emptyDB(t).Update(NoSync, func(tx *Tx) error {
		for _, e := range extensions {
			tx.use(e.layout().bit)
		}
		listed := tablesOf(tx.Settings().Uses)
		for _, name := range tx.tableNames() {
			columns := int(tx.queryInt("SELECT count(*) FROM pragma_table_info(?)", name))
			if name != "log" && !slices.ContainsFunc(listed, func(t table) bool { return t.name == name && t.columns == columns }) {
				t.Errorf("snapshots lack the table %s, or some of its %d columns", name, columns)
			}
		}
		if !tx.HasOnlyBuckets() {
			t.Error("empty tables prevent a backup in the released format")
		}
		if tx.CreateDatabase(Database{Name: "main"}); tx.HasOnlyBuckets() {
			t.Error("a backup would omit the database")
		}
		return nil
	}))
}
