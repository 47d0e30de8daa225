package pagedb_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

func TestMeasuresCostInALargeDatabase(t *testing.T) {
	need.Benchmark(t)
	const rowsPerMB, rounds = 1000, 2000 // four rows fill a page
	sizes := []int{100, 1000}
	var conns []*conn
	for _, megabytes := range sizes {
		c := newWorld(t, t.TempDir()).connect()
		c.file.SetOptions(pagedb.Options{Timeout: -1})
		c.expect("CREATE TABLE t (n, b)", "")
		for range megabytes / 20 {
			c.expect(fmt.Sprintf("WITH RECURSIVE r(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM r WHERE n < %d) INSERT INTO t SELECT 0, printf('%%.1000c', 'x') FROM r", 20*rowsPerMB), "")
		}
		conns = append(conns, c)
	}
	for _, part := range []struct{ name, sql string }{{"query", "SELECT n FROM t WHERE rowid = %d"}, {"commit", "UPDATE t SET n = 1 - n WHERE rowid = %d"}} {
		var times [2][]time.Duration
		for range rounds {
			for i, c := range conns { // in turns, so that both see the same load
				began := time.Now()
				_, err := c.try(fmt.Sprintf(part.sql, 1+rand.IntN(sizes[i]*rowsPerMB)))
				c.w.must(err)
				times[i] = append(times[i], time.Since(began))
			}
		}
		small, large := slices.Sorted(slices.Values(times[0]))[rounds/2], slices.Sorted(slices.Values(times[1]))[rounds/2]
		t.Logf("median %s: %v in 100 MB, %v in 1 GB", part.name, small, large)
		fmt.Printf("FIGURE sql_%s_1g_ratio %.2f\n", part.name, float64(large)/float64(small))
	}
}
