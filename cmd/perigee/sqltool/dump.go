package sqltool

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/ncruces/go-sqlite3"
)

// Dump writes a SQLite file as SQL, in the form of sqlite3's .dump. It also keeps rowids, which a full-text index may
// refer to, and the user version.
func Dump(ctx context.Context, path string, to io.Writer) error {
	w := bufio.NewWriterSize(to, 64<<10)
	if err := withLocal(ctx, path, "mode=ro&immutable=1", func(c *sqlite3.Conn) error { return dump(c, w) }); err != nil {
		return err
	}
	return w.Flush()
}

func dump(c *sqlite3.Conn, w *bufio.Writer) error {
	fmt.Fprint(w, "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n")
	for _, pragma := range []string{"application_id", "user_version"} {
		if err := eachRow(c, "SELECT * FROM pragma_"+pragma+" WHERE "+pragma+" != 0", func(row *sqlite3.Stmt) error {
			_, err := fmt.Fprintf(w, "PRAGMA %s=%d;\n", pragma, row.ColumnInt64(0))
			return err
		}); err != nil {
			return err
		}
	}
	// Triggers come after all rows, so that loading does not fire them.
	const objects = `SELECT type, name, sql, rootpage FROM sqlite_schema WHERE sql IS NOT NULL AND name NOT LIKE 'sqlite\_stat%' ESCAPE '\'
		ORDER BY type != 'table', name = 'sqlite_sequence', rowid`
	err := eachRow(c, objects, func(row *sqlite3.Stmt) error {
		kind, name, sql := row.ColumnText(0), row.ColumnText(1), row.ColumnText(2)
		switch {
		case kind == "table" && row.ColumnInt(3) == 0: // CREATE VIRTUAL TABLE would create its shadow tables a second time
			fmt.Fprintf(w, "PRAGMA writable_schema=ON;\nINSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql) VALUES('table',%s,%[1]s,0,%s);\nPRAGMA writable_schema=RESET;\n",
				literal(name), literal(sql))
			return nil
		case name == "sqlite_sequence":
			return dumpSequences(c, w)
		case strings.Contains(sql[strings.LastIndexByte(sql, '\n')+1:], "--"):
			sql += "\n" // or the comment would swallow the semicolon
		}
		fmt.Fprint(w, sql, ";\n")
		if kind != "table" {
			return nil
		}
		return dumpRows(c, w, name)
	})
	if err == nil {
		_, err = fmt.Fprint(w, "COMMIT;\n")
	}
	return err
}

// dumpSequences writes nothing for an empty table, because SQLite creates it only for a table with AUTOINCREMENT.
func dumpSequences(c *sqlite3.Conn, w *bufio.Writer) error {
	reset := "DELETE FROM sqlite_sequence;\n"
	return eachRow(c, "SELECT name, seq FROM sqlite_sequence", func(row *sqlite3.Stmt) error {
		_, err := fmt.Fprintf(w, "%sINSERT INTO sqlite_sequence VALUES(%s,%d);\n", reset, literal(row.ColumnText(0)), row.ColumnInt64(1))
		reset = ""
		return err
	})
}

func dumpRows(c *sqlite3.Conn, w *bufio.Writer, table string) error {
	var columns []string
	if err := eachRow(c, "SELECT name FROM pragma_table_xinfo("+literal(table)+") WHERE hidden = 0", func(row *sqlite3.Stmt) error {
		columns = append(columns, sqlite3.QuoteIdentifier(row.ColumnText(0)))
		return nil
	}); err != nil {
		return err
	}
	// A primary key without an index is the rowid itself.
	hiddenRowID := fmt.Sprintf(`SELECT 1 FROM pragma_table_list(%s) WHERE NOT wr AND (NOT EXISTS (SELECT 1 FROM pragma_table_info(%[1]s) WHERE pk)
		OR EXISTS (SELECT 1 FROM pragma_index_list(%[1]s) WHERE origin = 'pk'))`, literal(table))
	if err := eachRow(c, hiddenRowID, func(*sqlite3.Stmt) error {
		if !slices.ContainsFunc(columns, func(name string) bool { return strings.EqualFold(name, `"_rowid_"`) }) {
			columns = slices.Insert(columns, 0, "_rowid_")
		}
		return nil
	}); err != nil {
		return err
	}
	table, list := sqlite3.QuoteIdentifier(table), strings.Join(columns, ",")
	literals := make([]string, len(columns))
	return eachRow(c, "SELECT "+list+" FROM "+table, func(row *sqlite3.Stmt) error {
		for i := range literals {
			literals[i] = literal(columnValue(row, i))
		}
		_, err := fmt.Fprintf(w, "INSERT INTO %s(%s) VALUES(%s);\n", table, list, strings.Join(literals, ","))
		return err
	})
}

func columnValue(row *sqlite3.Stmt, i int) any {
	switch row.ColumnType(i) {
	case sqlite3.INTEGER:
		return row.ColumnInt64(i)
	case sqlite3.FLOAT:
		return row.ColumnFloat(i)
	case sqlite3.TEXT:
		return row.ColumnText(i)
	case sqlite3.BLOB:
		return row.ColumnRawBlob(i)
	}
	return nil
}

// literal returns an expression with exactly the type and content of a value. It has no carriage return, which tools
// that convert line breaks would change.
func literal(value any) string {
	switch v := value.(type) {
	case int64:
		return strconv.FormatInt(v, 10)
	case float64:
		if math.IsInf(v, 0) {
			return strconv.Itoa(int(math.Copysign(9, v))) + "e999"
		}
		text := strconv.FormatFloat(v, 'g', -1, 64)
		if !strings.ContainsAny(text, ".e") {
			text += ".0"
		}
		return text
	case []byte:
		return fmt.Sprintf("X'%x'", v)
	case string:
		if strings.ContainsAny(v, "\x00\r") || !utf8.ValidString(v) {
			return fmt.Sprintf("CAST(X'%x' AS TEXT)", v)
		}
		return "'" + strings.ReplaceAll(v, "'", "''") + "'"
	}
	return "NULL"
}
