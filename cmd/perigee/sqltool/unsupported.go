package sqltool

import (
	"fmt"
	"regexp"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

var missingFeaturePattern = regexp.MustCompile(`no such (module|function|collation sequence|tokenizer): \S+`)

// unsupported compiles reads and writes of every table and view, which includes their triggers, and describes those that
// fail for lack of a feature. It runs none of them.
func unsupported(c *sqlite3.Conn) (problems []string, err error) {
	const objects = `SELECT name, type FROM sqlite_schema WHERE type IN ('table', 'view') AND name NOT LIKE 'sqlite\_%' ESCAPE '\' ORDER BY name`
	err = eachRow(c, objects, func(row *sqlite3.Stmt) error {
		name := sqlapi.QuoteName(row.ColumnText(0))
		statements := []string{"SELECT * FROM " + name, "INSERT INTO " + name + " DEFAULT VALUES", "DELETE FROM " + name}
		// A virtual table without its module has no columns, and the SELECT says why.
		_ = eachRow(c, "PRAGMA table_info("+name+")", func(column *sqlite3.Stmt) error {
			statements = append(statements, fmt.Sprintf("UPDATE %s SET %s = NULL", name, sqlapi.QuoteName(column.ColumnText(1))))
			return nil
		})
		for i, sql := range statements {
			stmt, _, err := c.Prepare(sql)
			if err == nil {
				_ = stmt.Close() // it has not run
			} else if missing := missingFeaturePattern.FindString(err.Error()); missing != "" {
				action := []string{"read", "written"}[min(i, 1)]
				problems = append(problems, fmt.Sprintf("the %s %s cannot be %s (%s)", row.ColumnText(1), row.ColumnText(0), action, missing))
				break
			}
		}
		return nil
	})
	return problems, err
}
