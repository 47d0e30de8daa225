package objectdb_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// cluster is nodes that run only the storage, and share one View. The first one is the primary of shop.
type cluster struct {
	*storagetest.Cluster
	t     *testing.T
	nodes map[perigee.NodeID]*node
}

type node struct {
	*objectdb.Service
	state  *storagetest.Node
	alarms chan objectdb.Alarm
}

func newCluster(t *testing.T, found func(*storagetest.Node) error, ids ...perigee.NodeID) *cluster {
	c := &cluster{Cluster: storagetest.New(t, perigee.Manifest{Name: "shop"}, ids...), t: t, nodes: map[perigee.NodeID]*node{}}
	c.deploy(perigee.ObjectClass{})
	for _, id := range ids {
		c.nodes[id] = c.newNode(id)
	}
	c.must(found(c.nodes[ids[0]].state))
	return c
}

func foundEmpty(s *storagetest.Node) error { return s.Groups.Found(context.Background(), "shop") }

func (c *cluster) newNode(id perigee.NodeID) *node {
	n := &node{alarms: make(chan objectdb.Alarm)}
	n.state = c.Start(id, func(groups *group.Service) func() {
		n.Service = objectdb.New(objectdb.Config{Pages: pagedb.NewSet(pagedb.Config{Write: groups.Write}), Write: groups.Write})
		n.Register(groups, c.View)
		n.HandleAlarms(func(_ context.Context, a objectdb.Alarm) error {
			select {
			case n.alarms <- a:
			default:
			}
			return objectdb.ErrNotRun
		})
		return n.Close
	})
	return n
}

func (c *cluster) deploy(cart perigee.ObjectClass) {
	c.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		m := perigee.Manifest{Name: "shop", Objects: map[string]perigee.ObjectClass{"Cart": cart}}
		d.Functions = map[string]*perigee.Function{"shop": {Name: "shop", Live: &perigee.Revision{Manifest: m}}}
	})
}

func (c *cluster) hasStandby() bool {
	claims := c.View().Desired.Primaries["shop"]
	return len(claims) > 0 && claims[0].Standby != ""
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) expectError(err error, text string) {
	c.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		c.t.Fatalf("error = %v, want %q", err, text)
	}
}

var cart = objectdb.Ref{Function: "shop", Namespace: "Cart", ID: sha256.Sum256([]byte("cart"))}

// fillCart gives an object keys, a table and an alarm that is due.
func (c *cluster) fillCart(n *node) (st *objectdb.Storage) {
	ctx := c.t.Context()
	poll.Until(c.t, "the object is stored", func() bool {
		var err error
		if st, err = n.Open(n.state.Groups.ReplicaOf(c.View(), "shop"), cart, objectdb.Options{Name: "cart"}); err != nil {
			return false
		}
		_, err = st.Exec(ctx, sqlapi.Statement{SQL: "CREATE TABLE IF NOT EXISTS items AS SELECT 'tea' AS name"})
		err = errors.Join(err, st.Put(ctx, objectdb.Pair{Key: "a", Value: "1true"}, objectdb.Pair{Key: "b", Value: "12"}), st.SetAlarm(time.Now().UnixMilli()))
		st.Commit()
		return err == nil && st.Ticket().Wait(ctx) == nil
	})
	return st
}

func TestOperatorInspectsAndReplacesObjectsThroughAnotherNode(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t, foundEmpty, "fra", "ams"), t.Context()
	primary, other := c.nodes["fra"], c.nodes["ams"]
	poll.Until(t, "the other node has a replica", c.hasStandby) // a stream is not repeated when the primary announces that
	st := c.fillCart(primary)
	c.must(primary.Seed(ctx, "shop", "Cart", 4))
	var ids []string
	for page := (objectdb.Page{}); len(ids) == 0 || page.Next != ""; {
		var err error
		page, err = other.List(ctx, "shop", "Cart", page.Next, 2)
		c.must(err)
		for _, o := range page.Objects {
			ids = append(ids, o.ID)
		}
	}
	if len(ids) != 5 || !slices.IsSorted(ids) {
		t.Errorf("the pages have %v", ids)
	}
	expectCart := func() {
		t.Helper()
		if d, err := other.Inspect(ctx, cart); err != nil || d.Name != "cart" || d.Keys != 2 || d.Alarm.IsZero() || !slices.Equal(d.Tables, []string{"items"}) {
			t.Errorf("details = %+v, %v", d, err)
		}
	}
	expectCart()
	if page, err := other.Keys(ctx, cart, "", "", 1); err != nil || page.Next != "a" || !slices.Equal(page.Entries, []objectdb.Entry{{Key: "a", Size: 4, Value: "true"}}) {
		t.Errorf("keys = %+v, %v", page, err)
	}
	if results, err := other.Query(ctx, cart, "SELECT name FROM items"); err != nil || string(results[0].Rows) != `[["tea"]]` {
		t.Errorf("query = %+v, %v", results, err)
	}
	_, err := other.Query(ctx, cart, "DELETE FROM items")
	c.expectError(err, "only the object itself")
	file, err := other.Export(ctx, cart)
	c.must(err)
	defer file.Close()
	if data, err := io.ReadAll(file); err != nil || !bytes.HasPrefix(data, []byte("SQLite format 3")) || !bytes.Contains(data, []byte("tea")) {
		t.Errorf("the export has %d bytes, %v", len(data), err)
	}

	var archive bytes.Buffer
	c.must(primary.state.Export("shop", "objects:Cart", &archive))
	if c.must(other.Delete(ctx, cart)); !errors.Is(context.Cause(st.Context()), objectdb.ErrDeleted) {
		t.Error("the instance of a deleted object goes on")
	}
	_, err = other.Inspect(ctx, cart)
	c.expectError(err, "stores nothing")
	_, err = other.ImportNamespace(ctx, "shop", "Cart", strings.NewReader(strings.Repeat("not an archive", 100)))
	c.expectError(err, "tar")
	if n, err := other.ImportNamespace(ctx, "shop", "Cart", &archive); n != 5 || err != nil {
		t.Errorf("%d objects were imported, %v", n, err)
	}
	expectCart()

	c.expectError(other.DropNamespace(ctx, "shop", "Cart"), "in use")
	c.deploy(perigee.ObjectClass{Deleted: true})
	poll.Until(t, "the namespace is retired", func() bool {
		list, _ := other.Namespaces(ctx, "shop")
		return len(list) == 1 && !list[0].Removed.IsZero()
	})
	c.must(other.DropNamespace(ctx, "shop", "Cart"))
	_, err = other.List(ctx, "shop", "Cart", "", 0)
	c.expectError(err, "no objects")
}

func TestRestoredBackupRunsItsAlarmsWithoutACall(t *testing.T) {
	t.Parallel()
	c := newCluster(t, foundEmpty, "fra")
	c.fillCart(c.nodes["fra"])
	var parts [][]byte
	c.must(c.nodes["fra"].state.Dump(t.Context(), "shop", func(part []byte) error { parts = append(parts, part); return nil }))
	restored := newCluster(t, func(s *storagetest.Node) error {
		return s.Restore(t.Context(), "shop", func() (part []byte, err error) {
			if len(parts) == 0 {
				return nil, io.EOF
			}
			part, parts = parts[0], parts[1:]
			return part, nil
		})
	}, "ams").nodes["ams"]
	if a := <-restored.alarms; a.Ref != cart || a.Name != "cart" {
		t.Errorf("alarm = %+v", a)
	}
	if d, err := restored.Inspect(t.Context(), cart); err != nil || d.Keys != 2 {
		t.Errorf("details = %+v, %v", d, err)
	}
}

func TestEndedPreviewKeepsNoGoroutineAndCanReturn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, foundEmpty, "fra")
	n := c.nodes["fra"]
	c.fillCart(n).Close()
	c.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.Functions, d.EndedPreviews = nil, map[string]time.Time{"shop": time.Now().Add(time.Millisecond)}
	})
	poll.Until(t, "the term has ended", func() bool { return n.Terms() == 0 })
	c.deploy(perigee.ObjectClass{})
	c.fillCart(n).Close()
}

func TestWrongClockDropsNoNamespace(t *testing.T) {
	t.Parallel()
	c := newCluster(t, foundEmpty, "fra")
	n := c.nodes["fra"]
	c.fillCart(n).Close()
	c.EndPreviewByWrongClock("shop")
	summary, err := n.state.Groups.CellReplica(c.View(), group.Main("shop")).Summary()
	if err != nil || len(summary.Namespaces) != 1 {
		t.Errorf("%+v, %v", summary, err)
	}
}
