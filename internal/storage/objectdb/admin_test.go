package objectdb_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/storage/objectdb"
	"github.com/perigee-edge/perigee/internal/storage/pagedb"
	"github.com/perigee-edge/perigee/internal/storage/sqlapi"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/state"
)

// cluster is nodes that run only the storage, and share one View. The first one is the primary of shop.
type cluster struct {
	t     *testing.T
	view  atomic.Pointer[perigee.View]
	nodes map[perigee.NodeID]*node
	mu    sync.Mutex // serializes changes of the View
}

type node struct {
	*objectdb.Service
	state   *state.Service
	server  *httptest.Server
	changed chan struct{}
	alarms  chan objectdb.Alarm
}

func claims(id perigee.NodeID) perigee.NodeClaims {
	return perigee.NodeClaims{ID: id, Region: perigee.Region(id)}
}

func newCluster(t *testing.T, found func(*state.Service) error, ids ...perigee.NodeID) *cluster {
	c := &cluster{t: t, nodes: map[perigee.NodeID]*node{}}
	v := &perigee.View{
		Desired:  &perigee.Desired{Regions: perigee.BuiltinRegions(), Homes: map[string][]*perigee.Home{}},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
	}
	for _, id := range ids {
		p := &perigee.Peer{NodeClaims: claims(id), State: perigee.NodeAlive}
		p.Manifests, v.Observed.Nodes[id] = uint32(feature.Objects), p
	}
	c.view.Store(v)
	c.deploy(perigee.ObjectClass{})
	for _, id := range ids {
		c.nodes[id] = c.newNode(id)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, n := range c.nodes {
		running.Go(func() { _ = n.state.Run(ctx) })
	}
	t.Cleanup(func() {
		cancel()
		running.Wait()
		for _, n := range c.nodes {
			n.Close()
			n.state.Close()
		}
		for _, n := range c.nodes {
			n.server.CloseClientConnections()
			n.server.Close()
		}
	})
	c.must(found(c.nodes[ids[0]].state))
	return c
}

func foundEmpty(s *state.Service) error { return s.Found(context.Background(), "shop") }

func (c *cluster) newNode(id perigee.NodeID) *node {
	n, mux := &node{changed: make(chan struct{}, 1), alarms: make(chan objectdb.Alarm)}, http.NewServeMux()
	connect := func(to perigee.NodeID) http.RoundTripper { return link{c, id, to} }
	n.state = state.New(state.Config{
		Dir: c.t.TempDir(), Self: claims(id), View: c.view.Load, Control: connect, Bulk: connect, Logger: slog.New(slog.DiscardHandler),
		Watch: func(context.Context) <-chan struct{} { return n.changed },
		Full:  func() error { return nil },
		Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
			return claims(perigee.NodeID(r.Header.Get("From"))), true
		},
		Claim: func(_ context.Context, function string, number uint64, standby perigee.NodeID) error {
			c.change(func(d *perigee.Desired) {
				d.Homes = map[string][]*perigee.Home{function: {{Node: id, Number: number, Standby: standby, Since: time.Now()}}}
			})
			return nil
		},
	})
	groups := n.state.Groups()
	n.Service = objectdb.New(objectdb.Config{Pages: pagedb.NewSet(pagedb.Config{Write: groups.Write}), Write: groups.Write})
	n.Register(groups, c.view.Load)
	n.HandleAlarms(func(_ context.Context, a objectdb.Alarm) error {
		select {
		case n.alarms <- a:
		default:
		}
		return objectdb.ErrNotRun
	})
	n.state.Handle(mux)
	n.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		mux.ServeHTTP(w, r)
	}))
	return n
}

type link struct {
	*cluster
	from, to perigee.NodeID
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	server := l.nodes[l.to].server
	r = r.Clone(r.Context())
	r.URL.Host = server.Listener.Addr().String()
	r.Header.Set("From", string(l.from))
	return server.Client().Transport.RoundTrip(r)
}

func (c *cluster) change(edit func(*perigee.Desired)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v := c.view.Load()
	d := *v.Desired
	edit(&d)
	c.view.Store(&perigee.View{Desired: &d, Observed: v.Observed})
	for n := range maps.Values(c.nodes) {
		select {
		case n.changed <- struct{}{}:
		default:
		}
	}
}

func (c *cluster) deploy(cart perigee.ObjectClass) {
	c.change(func(d *perigee.Desired) {
		m := perigee.Manifest{Name: "shop", Objects: map[string]perigee.ObjectClass{"Cart": cart}}
		d.Functions = map[string]*perigee.Function{"shop": {Name: "shop", Live: &perigee.Revision{Manifest: m}}}
	})
}

func (c *cluster) hasStandby() bool {
	homes := c.view.Load().Desired.Homes["shop"]
	return len(homes) > 0 && homes[0].Standby != ""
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
		if st, err = n.Open(n.state.Groups().ReplicaOf(c.view.Load(), "shop"), cart, objectdb.Options{Name: "cart"}); err != nil {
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

func TestFirstObjectWaitsUntilAllReplicasAreUpgraded(t *testing.T) {
	t.Parallel()
	c := newCluster(t, foundEmpty, "fra", "ams")
	poll.Until(t, "the other node has a replica", c.hasStandby)
	c.mu.Lock()
	v := c.view.Load()
	old := *v.Observed.Nodes["ams"]
	old.Version, old.Manifests = "0.3.0", uint32(feature.Objects)-1
	c.view.Store(&perigee.View{Desired: v.Desired, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{"fra": v.Observed.Nodes["fra"], "ams": &old}}})
	c.mu.Unlock()
	g := c.nodes["fra"].state.Groups().ReplicaOf(v, "shop")
	st, err := c.nodes["fra"].Open(g, cart, objectdb.Options{})
	c.must(err)
	c.must(st.SetAlarm(1))
	st.Commit()
	c.expectError(st.Ticket().Wait(t.Context()), "Durable Objects need a newer release on ams")
}

func TestRestoredBackupRunsItsAlarmsWithoutACall(t *testing.T) {
	t.Parallel()
	c := newCluster(t, foundEmpty, "fra")
	c.fillCart(c.nodes["fra"])
	var parts [][]byte
	c.must(c.nodes["fra"].state.Dump(t.Context(), "shop", func(part []byte) error { parts = append(parts, part); return nil }))
	restored := newCluster(t, func(s *state.Service) error {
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
