package sqltool

import (
	"bufio"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/iotest"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func TestSQLFilesMayHaveAnyLineEnds(t *testing.T) {
	const script = `-- it's a table
CREATE TABLE "t--" ( -- with one column
	v /* isn't -- typed */);
INSERT INTO [t--] VALUES ('a -- b
c'); -- the end
`
	readers := map[string]func(c *sqlite3.Conn, file string) error{
		"migration": func(c *sqlite3.Conn, file string) error {
			list, err := sqlapi.ReadMigrations(fstest.MapFS{"1.sql": {Data: []byte(file)}}, sqlapi.FlatMigrations)
			must(t, err)
			return c.Exec(list[0].SQL)
		},
		"script": func(c *sqlite3.Conn, file string) error {
			var lines []int
			err := eachStatement(bufio.NewReader(iotest.OneByteReader(strings.NewReader(file))), func(s statement, _ bool) error {
				lines = append(lines, s.line)
				return c.Exec(s.sql)
			})
			if !slices.Equal(lines, []int{2, 4}) {
				t.Errorf("the statements of %q start on the lines %v", file, lines)
			}
			return err
		},
	}

	for name, read := range readers {
		for _, end := range []string{"\n", "\r\n", "\r"} {
			c, err := sqlite3.Open(":memory:")
			must(t, err)
			must(t, read(c, strings.ReplaceAll(script, "\n", end)))

			var got string
			must(t, eachRow(c, `SELECT v FROM "t--"`, func(row *sqlite3.Stmt) error {
				got = row.ColumnText(0)
				return nil
			}))
			if want := "a -- b" + end + "c"; got != want {
				t.Errorf("%s: got %q, want %q", name, got, want)
			}
			must(t, c.Close())
		}
	}
}
