package sqldb

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// checkForeignKeys returns an error if migrations that are not committed yet have left more rows without a parent in a
// table. Imports and connections without foreign keys allow such rows, so those that the table already had do not count.
// The write lock is held meanwhile, so it scans only the tables that the migrations may have affected.
func (m *migrator) checkForeignKeys(migrations []sqlapi.Migration) error {
	before := m.service.newMigrator(m.ctx, m.conn.key.Function, m.conn.key.Database, m.table) // it reads the committed version, which the lock keeps unchanged
	if m.conn.tenant != nil {
		before.conn.tenant = &tenantLink{target: m.conn.tenant.target}
	}
	defer before.conn.Close()
	changed, err := before.changedBy(migrations)
	if err != nil {
		return err
	}
	now, err := m.orphans(changed)
	if err != nil || !slices.ContainsFunc(slices.Collect(maps.Values(now)), func(o orphans) bool { return o.rows > 0 }) {
		return err
	}
	earlier, err := before.orphans(changed)
	if err != nil {
		return err
	}
	var renamed int64 // the orphans of tables that are gone may be in a new table
	for table, o := range earlier {
		if _, exists := now[table]; !exists {
			renamed += o.rows
		}
	}
	for _, table := range slices.Sorted(maps.Keys(now)) {
		old, existed := earlier[table]
		added := now[table].rows - old.rows
		if !existed {
			renamed -= added
		}
		if added > 0 && (existed || renamed < 0) {
			return fmt.Errorf("FOREIGN KEY constraint failed: rows of %s refer to missing rows of %s; ON DELETE actions do not run during migrations, so delete or update those rows explicitly", table, now[table].parents)
		}
	}
	return nil
}

// changedBy returns the tables that migrations may change, directly or through the triggers that exist before them.
func (m *migrator) changedBy(migrations []sqlapi.Migration) (sqlapi.Mentions, error) {
	changed := sqlapi.Mentions{}
	for _, migration := range migrations {
		changed.Add(migration.SQL)
	}
	triggers, err := m.query("SELECT tbl_name, sql FROM sqlite_schema WHERE type = 'trigger'")
	for {
		i := slices.IndexFunc(triggers, func(row []any) bool { return changed.Has(fmt.Sprint(row[0])) })
		if i < 0 {
			return changed, err
		}
		changed.Add(fmt.Sprint(triggers[i][1]))
		triggers = slices.Delete(triggers, i, i+1)
	}
}

// orphans describes the rows of a table whose foreign keys have no parent.
type orphans struct {
	rows    int64
	parents string // the names of the tables that lack the parents
}

// orphans checks the tables that have a foreign key, and have changed or refer to one that has.
func (m *migrator) orphans(changed sqlapi.Mentions) (map[string]orphans, error) {
	keys, err := m.query(`SELECT s.name, k."table" FROM sqlite_schema AS s, pragma_foreign_key_list(s.name) AS k WHERE s.type = 'table'`)
	if err != nil {
		return nil, err
	}
	found := map[string]orphans{}
	for _, key := range keys {
		table, parent := fmt.Sprint(key[0]), fmt.Sprint(key[1])
		if _, done := found[table]; done || (!changed.Has(table) && !changed.Has(parent)) {
			continue
		}
		rows, err := m.query("SELECT count(*), group_concat(DISTINCT parent) FROM pragma_foreign_key_check(?)", table)
		switch {
		case err == nil:
			count, _ := rows[0][0].(int64)
			found[table] = orphans{count, fmt.Sprint(rows[0][1])}
		case strings.Contains(err.Error(), "foreign key mismatch"): // the key names no unique column, which D1 accepts
			found[table] = orphans{}
		default:
			return nil, err
		}
	}
	return found, nil
}
