//go:build linux

package cluster_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
)

// TestDatabasesAndBlobsNeverReachNodeOutsideResidency is TestStateNeverReachesNodeOutsideResidency for the other kinds of data.
func TestDatabasesAndBlobsNeverReachNodeOutsideResidency(t *testing.T) {
	s := begin(t, "fra", "ams", "wdc")
	ctx, fra, ams, wdc := t.Context(), s.member("fra"), s.member("ams"), s.member("wdc")
	s.deploy(fra, "shop", "hi", "placement.residency = ['europe']\n[sql.main]\n[blob.files]")
	s.settle(time.Minute, s.Members()...)
	s.must(fra.Client.MoveState(ctx, "shop", fra.ID))
	const pieces, piece = 1 << 16, 64
	mark := rand.Text()[:16]
	var value []byte
	for range pieces {
		value = append(value, (mark + rand.Text() + rand.Text())[:piece]...)
	}
	database := func(m *cluster.Member) sqltool.Database {
		return sqltool.Database{Client: m.Client, Function: "shop", Name: "main"}
	}
	query := func(m *cluster.Member, sql string) ([][]any, error) {
		conn := &sqltool.Conn{Database: database(m)}
		defer conn.Close()
		return conn.Query(ctx, sql)
	}
	before := wdc.Traffic().ReceivedBytes
	_, err := query(ams, fmt.Sprintf("CREATE TABLE t AS SELECT '%s' || hex(randomblob(24)) FROM (WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < %d) SELECT i FROM n)", mark, pieces))
	s.must(err)
	put, err := ams.Client.Blob(ctx, "shop", "files", httptest.NewRequest("PUT", "/a", bytes.NewReader(value)))
	s.must(err)
	s.must(put.Body.Close())
	export, err := database(ams).Export(ctx, "")
	s.must(err)
	file, err := io.ReadAll(export)
	s.must(err)
	s.must(export.Close())
	s.must(fra.Client.MoveState(ctx, "shop", ams.ID))
	_, err = database(fra).Import(ctx, bytes.NewReader(file))
	s.must(err)
	_, err = fra.Exec(ctx, "backup", "cluster.backup")
	s.must(err)

	refused := func(_ any, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "may not") {
			t.Errorf("for Washington: %v", err)
		}
	}
	refused(query(wdc, "SELECT * FROM t WHERE '"+mark+"'"))
	refused(database(wdc).Export(ctx, ""))
	refused(database(wdc).Import(ctx, bytes.NewReader(file)))
	refused(wdc.Exec(ctx, "blob", "get", "shop", "files", "a"))
	refused(nil, fra.Client.MoveState(ctx, "shop", wdc.ID))
	all, err := wdc.Client.State(ctx, "shop")
	s.must(err)
	for _, k := range slices.Concat(all.Databases, all.Blobs) {
		refused(wdc.Client.ExportBucket(ctx, k))
	}
	_, err = wdc.Exec(ctx, "backup", "--node", string(wdc.ID), "cluster.backup")
	s.must(err)

	if len(all.Databases) != 2 || s.onDisk(ams, []byte(mark)) < pieces || s.inMemory(ams, []byte(mark)) == 0 {
		t.Error("the search finds nothing where the data is")
	}
	received := int(wdc.Traffic().ReceivedBytes - before)
	leaked := piece*(s.onDisk(wdc, []byte(mark))+s.inMemory(wdc, []byte(mark))) + received/len(value)*len(value)
	if leaked > 0 {
		t.Errorf("Washington got %d bytes of data, and %d in all", leaked, received)
	}
	fmt.Printf("FIGURE sql_leaked %d\nFIGURE sql_leaked_trials %d\nFIGURE sql_outside_received_bytes %d\n", leaked, len(value)+len(file), received)
}
