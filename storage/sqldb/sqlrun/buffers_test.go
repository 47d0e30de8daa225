package sqlrun

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
)

func TestResultInPartsIsComplete(t *testing.T) {
	var rows []string
	for i := range 1000 {
		rows = append(rows, fmt.Sprintf(`[%d,"%01000d"]`, i, 0))
	}
	const query = "WITH RECURSIVE c(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM c WHERE i < 999) SELECT i, hex(zeroblob(500)) FROM c"
	newClient(t, Config{}).expect(query, "["+strings.Join(rows, ",")+"]")
}

func TestStatementWithoutMemoryForItsResultHasNoEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var budget buffers.Budget
		budget.SetSize(2)
		_, other := budget.Begin(t.Context(), buffers.Caller{})
		other.TryGrow(1 << 30)

		c := newClient(t, Config{})
		c.expect("CREATE TABLE t(v)", "[]")
		for before, want := range map[string]string{"DELETE FROM t": "SQLITE_BUSY: the node's memory", "BEGIN": "SQLITE_ABORT: the transaction was rolled back"} {
			c.expect(before, "[]")
			ctx, _ := budget.Begin(t.Context(), buffers.Caller{})
			if got, _ := c.call(ctx, Call{Request: script("INSERT INTO t VALUES (zeroblob(100000)) RETURNING v, v")}); !strings.HasPrefix(got, want) {
				t.Errorf("after %s: %.200s", before, got)
			}
			c.expect("SELECT count(*) FROM t", "[[0]]")
		}
	})
}

func TestOversizedRowsAndStatementsNameTheirLimits(t *testing.T) {
	c := newClient(t, Config{})
	for _, sql := range []string{"SELECT zeroblob(5000000)", "SELECT '" + strings.Repeat("x", maxStatementBytes) + "'"} {
		if got, _ := c.call(t.Context(), Call{Request: script(sql)}); !strings.Contains(got, "a row may have 4 MiB, and the text of a statement 1 MiB") {
			t.Errorf("%.30s: %.200s", sql, got)
		}
	}
}
