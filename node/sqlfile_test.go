package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/pagesql"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

func TestDatabaseFileWorksOverTheMeshAndSurvivesItsPrimary(t *testing.T) {
	need.Long(t)
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "ams", "lon"}, NoLatency: true})
	shop := pack(t, "shop", node.EchoGuest(), perigee.Policy{})
	shop.SQL = map[string]perigee.Database{"main": {}}
	body := shop.Open()
	defer body.Close()
	if _, err := f.Operator().DeployWith(t.Context(), admin.DeployOptions{Rollout: placement.RolloutAll}, shop.Manifest, shop.Digest, perigee.Bytes(shop.Size), body, nil); err != nil {
		t.Fatal(err)
	}
	var primary, remote *devcluster.Member
	eventually(t, time.Minute, "the state has three voters", func() error {
		h, err := group.KeyNamed("shop").Primary(f.Members()[0].View())
		if err != nil {
			return err
		}
		primary, remote = f.Member(h.Node), f.Member(h.Standby)
		r, err := node.GroupsOf(primary.Node()).Replication(t.Context(), group.KeyNamed("shop"))
		if err != nil || r.Guarantee != perigee.GuaranteeMajority || r.Changing || remote == nil {
			return errors.Join(err, errors.New("the replicas are changing"))
		}
		return nil
	})

	session := node.FilesOf(remote.Node()).NewSession(t.Context(), shop.Manifest, pagedb.Options{})
	defer session.Close()
	file, err := session.Open("main")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pagesql.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	expect := func(sql, want string) {
		t.Helper()
		if got, err := conn.Run(sql); err != nil || got != want {
			t.Fatalf("%s = %q, %v; want %q", sql, got, err, want)
		}
	}
	// The first transaction finds the primary at the start of an upgrade, and waits.
	node.SetHandedOver(primary.Node(), true)
	time.AfterFunc(200*time.Millisecond, func() { node.SetHandedOver(primary.Node(), false) })
	expect("SELECT count(*) FROM sqlite_schema", "0")
	// The value is large enough to be staged, and to move both halves of the stream to lanes.
	expect("CREATE TABLE t (b); INSERT INTO t VALUES (randomblob(3000000)); INSERT INTO t VALUES ('x'); PRAGMA integrity_check", "ok")
	if err := primary.Kill(); err != nil {
		t.Fatal(err)
	}
	session.Invalidate()
	expect("INSERT INTO t VALUES ('yz'); SELECT length(b) FROM t", "3000000 1 2")
}
