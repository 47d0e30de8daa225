package sqltool

import (
	"context"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// CheckLimits returns an error if the SQLite of the nodes could not use a database. An import copies pages, so nothing else
// would notice that before a query fails.
func CheckLimits(ctx context.Context, path string) error {
	return withLocal(ctx, path, "mode=ro", func(c *sqlite3.Conn) error {
		return eachRow(c, "SELECT name, octet_length(sql), type = 'table' AND rootpage > 0 FROM sqlite_schema", func(entry *sqlite3.Stmt) error {
			name, size := entry.ColumnText(0), entry.ColumnInt(1)
			if size > sqlapi.MaxStatementBytes {
				return fmt.Errorf("the definition of %s has %d bytes, but the limit is %d: shorten it", name, size, sqlapi.MaxStatementBytes)
			}
			if !entry.ColumnBool(2) {
				return nil
			}
			return checkRows(c, name)
		})
	})
}

func checkRows(c *sqlite3.Conn, table string) error {
	const storedColumns = "SELECT name FROM pragma_table_xinfo(%s) WHERE hidden != 2"
	var lengths []string // SQLite knows them without reading the values
	err := eachRow(c, fmt.Sprintf(storedColumns, sqlite3.Quote(table)), func(column *sqlite3.Stmt) error {
		lengths = append(lengths, "octet_length("+sqlapi.QuoteName(column.ColumnText(0))+")")
		return nil
	})
	if err != nil {
		return err
	}
	return eachRow(c, "SELECT "+strings.Join(lengths, ", ")+" FROM "+sqlapi.QuoteName(table), func(row *sqlite3.Stmt) error {
		size := 0
		for i := range lengths {
			size += row.ColumnInt(i)
		}
		if size > sqlapi.MaxRowBytes {
			return fmt.Errorf("a row of the table %s has %d bytes, but the limit is %d: move its large values to a blob store", table, size, sqlapi.MaxRowBytes)
		}
		return nil
	})
}
