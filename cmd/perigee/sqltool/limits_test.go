package sqltool

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestDataThatTheNodesCannotReadIsRefused(t *testing.T) {
	const schema = "CREATE VIRTUAL TABLE f USING fts5(a); CREATE TABLE t (a, b, c AS (a));"
	for sql, want := range map[string]string{
		"INSERT INTO t VALUES (zeroblob(3000000), NULL);":               "<nil>",
		"INSERT INTO t VALUES (zeroblob(3000000), zeroblob(2000000));":  "a row of the table t",
		"CREATE VIEW v AS SELECT '" + strings.Repeat("x", 1<<20) + "';": "the definition of v",
	} {
		path := filepath.Join(t.TempDir(), "db")
		if _, err := Convert(t.Context(), "", strings.NewReader(schema+sql), path); err != nil {
			t.Fatal(err)
		}
		if err := CheckLimits(t.Context(), path); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.60s: got %v, want %s", sql, err, want)
		}
	}
}
