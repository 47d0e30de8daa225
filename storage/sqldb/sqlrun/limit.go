package sqlrun

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// prepareLimitAsSubquery prepares an UPDATE or DELETE with a LIMIT. The result depends on the table's key, so it is not cached.
func (c *conn) prepareLimitAsSubquery(p *prepared, change *sqlapi.LimitedChange) error {
	key, err := c.rowKey(change.Schema, change.Table)
	if err == nil && !change.Rewritable {
		err = fmt.Errorf("%w: LIMIT is not supported in an UPDATE with FROM, or with named parameters and a parameter in RETURNING: use WHERE (%s) IN (SELECT %[2]s FROM %s WHERE … ORDER BY … LIMIT …)",
			sqlite3.ERROR.ExtendedCode(), key, sqlapi.QuoteName(change.Table))
	}
	if err == nil {
		p.stmt, _, err = c.sqlite.Prepare(change.Subquery(key))
	}
	if e, ok := errors.AsType[*sqlite3.Error](err); ok { // its position is not in the client's text
		return fmt.Errorf("%w%s", e.ExtendedCode(), strings.TrimPrefix(e.Error(), e.ExtendedCode().Error()))
	}
	p.needsLock, p.changesRows = true, true
	return err
}

// rowKey returns the columns that identify a row: the primary key of a table without a rowid, or else a name of the rowid
// that no column hides.
func (c *conn) rowKey(schema, table string) (string, error) {
	c.trusted = true
	defer func() { c.trusted = false }()
	stmt, _, err := c.sqlite.Prepare(`SELECT x.name, x.pk > 0 AND t.wr FROM
		(SELECT * FROM pragma_table_list(?2) WHERE ?1 = '' OR schema = lower(?1) ORDER BY schema <> 'temp' LIMIT 1) AS t,
		pragma_table_xinfo(t.name, t.schema) AS x`)
	if err != nil {
		return "", err
	}
	defer stmt.Close()
	if err := errors.Join(stmt.BindText(1, schema), stmt.BindText(2, table)); err != nil {
		return "", err
	}
	var key []string
	rowids := []string{"rowid", "_rowid_", "oid"}
	for stmt.Step() {
		name := stmt.ColumnText(0)
		rowids = slices.DeleteFunc(rowids, func(rowid string) bool { return strings.EqualFold(rowid, name) })
		if stmt.ColumnBool(1) {
			key = append(key, sqlapi.QuoteName(name))
		}
	}
	switch {
	case stmt.Err() != nil || len(key) > 0:
		return strings.Join(key, ", "), stmt.Err()
	case len(rowids) == 0:
		return "", fmt.Errorf("%w: LIMIT needs the rowid of %s, which its columns hide: select the rows in a subquery", sqlite3.ERROR.ExtendedCode(), table)
	}
	return rowids[0], nil
}
