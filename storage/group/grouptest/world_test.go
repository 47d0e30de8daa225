package grouptest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const chat = "chat"

var cell0 = group.Main(chat)

// world is a cluster in which each cell of one function has a counter.
type world struct {
	*storagetest.Cluster
	t     *testing.T
	nodes sync.Map // by ID: its *node, while it runs

	frozen sync.Map // by ID: the *perigee.View of a node that gets no news
	full   sync.Map // the IDs of the nodes whose disk is full
	// These hooks see each request between nodes and each claim, and may fail it.
	onRequest atomic.Pointer[func(*http.Request) error]
	onClaim   atomic.Pointer[func(perigee.NodeID, group.Key, perigee.Primary) error]
}

type node struct {
	*group.Service
	kind *group.Kind
}

type nodes = []perigee.NodeID

// inWorld runs a test with fake time. The first node is the primary of cell 0.
func inWorld(t *testing.T, ids nodes, test func(*testing.T, *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
		test(t, newWorld(t, ids...))
	})
}

func newWorld(t *testing.T, ids ...perigee.NodeID) *world {
	m := perigee.Manifest{Name: chat, Objects: map[string]perigee.ObjectClass{"Room": {}}}
	w := &world{Cluster: storagetest.New(t, m, ids...), t: t}
	w.Delay = func(_, _ perigee.NodeID) time.Duration { return 5 * time.Millisecond }
	w.Configure = w.configure
	w.Send = func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
		if err := w.check(r); err != nil {
			return nil, err
		}
		if r.Body != nil {
			r.Body = checkedBody{r.Body, func() error { return w.check(r) }}
		}
		return next.RoundTrip(r)
	}
	w.start(ids...)
	w.must(w.node(ids[0]).Found(t.Context(), chat))
	if len(ids) > 2 {
		w.AwaitMajority(chat)
	}
	return w
}

func (w *world) check(r *http.Request) error {
	if hook := w.onRequest.Load(); hook != nil {
		return (*hook)(r)
	}
	return nil
}

// checkedBody lets a hook cut a stream that is already open.
type checkedBody struct {
	io.ReadCloser
	check func() error
}

func (b checkedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err := b.check(); err != nil {
		return 0, err
	}
	return n, err
}

func (w *world) configure(c *group.Config) {
	id, claim := c.Self.ID, c.ClaimCell
	c.View = func() *perigee.View {
		if v, ok := w.frozen.Load(id); ok {
			return v.(*perigee.View)
		}
		return w.View()
	}
	c.Full = func() error {
		if _, full := w.full.Load(id); full {
			return store.ErrDiskFull
		}
		return w.CheckSpace()
	}
	c.ClaimCell = func(ctx context.Context, key perigee.CellKey, h perigee.Primary) error {
		if hook := w.onClaim.Load(); hook != nil {
			if err := (*hook)(id, group.Key(key), h); err != nil {
				return err
			}
		}
		return claim(ctx, key, h)
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) refuses(err error, text string) {
	w.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		w.t.Fatalf("got %v, want an error with %q", err, text)
	}
}

func (w *world) await(what string, check func() error) {
	w.t.Helper()
	poll.NoError(w.t, 5*time.Minute, what, check)
}

func (w *world) node(id perigee.NodeID) *node {
	entry, _ := w.nodes.Load(id)
	n, _ := entry.(*node)
	return n
}

func (w *world) start(ids ...perigee.NodeID) {
	for _, id := range ids {
		w.Start(id, func(s *group.Service) func() {
			n := &node{Service: s}
			n.kind = &group.Kind{PeerPath: "/counter", ProcessPath: "/counter", InCells: true, Serve: n.serve}
			n.kind.Decode = func(function, name string, r *http.Request) (*group.Call, error) {
				return &group.Call{Kind: n.kind, Function: function, Name: name, Request: r, Repeatable: true}, nil
			}
			s.Register(n.kind)
			w.nodes.Store(id, n)
			return nil
		})
		w.ChangePeer(id, func(p *perigee.Peer) { p.State = perigee.NodeAlive })
	}
}

func (w *world) kill(ids ...perigee.NodeID) {
	for _, id := range ids {
		w.nodes.Delete(id)
		w.Stop(id)
		w.ChangePeer(id, func(p *perigee.Peer) { p.State = perigee.NodeDead })
	}
}

// serve increments the counter. The name of the call is its request ID.
func (n *node) serve(ctx context.Context, g *replica.Group, c *group.Call) (*http.Response, error) {
	var id []byte
	if _, err := fmt.Sscanf(c.Name, "%x", &id); err != nil {
		return nil, err
	}
	result, err := n.Write(ctx, g, &store.Command{ID: store.RequestID(id), Ops: []store.Op{{Kind: store.OpAdd, Bucket: "b", Key: "n", Delta: 1}}}, true)
	if err != nil {
		return nil, err
	}
	return group.Respond(c.Request, http.StatusOK, http.Header{}, fmt.Append(nil, result.Ops[0].Number)), nil
}

func (n *node) increment(key group.Key, id store.RequestID) (string, error) {
	r := httptest.NewRequest(http.MethodPost, "/", nil)
	body, err := group.SuccessfulBody(n.Route(&group.Call{Kind: n.kind, Function: key.Function, Cell: key.Cell, Name: fmt.Sprintf("%x", id), Request: r, Repeatable: true}))
	if err != nil {
		return "", err
	}
	defer body.Close()
	count, err := io.ReadAll(body)
	return string(count), err
}

// count increments a cell's counter through a node, and checks the result.
func (w *world) count(from perigee.NodeID, key group.Key, want int) {
	w.t.Helper()
	got, id := "", store.NewRequestID(time.Now())
	w.await("a write", func() (err error) {
		got, err = w.node(from).increment(key, id)
		return err
	})
	if got != fmt.Sprint(want) {
		w.t.Fatalf("the counter of %s is %s, want %d", key, got, want)
	}
}

func (w *world) ensure(anchor perigee.NodeID, j objectid.Jurisdiction) (key group.Key) {
	w.t.Helper()
	w.await("a cell", func() (err error) {
		key, err = w.node(anchor).Cells().EnsureCell(w.t.Context(), chat, anchor, j)
		return err
	})
	return key
}

// awaitMembers waits until a node leads a cell, and only it and some others run a replica.
func (w *world) awaitMembers(key group.Key, leader perigee.NodeID, others ...perigee.NodeID) {
	w.t.Helper()
	want := slices.Sorted(slices.Values(append(others, leader)))
	w.await(fmt.Sprint(key, " on ", want), func() error {
		c, _ := group.FindCell(w.View(), key)
		r, err := w.node(leader).Replication(w.t.Context(), key)
		if got := w.holders(key); c.Leader != leader || r.Primary != leader || r.Changing || !slices.Equal(got, want) {
			return errors.Join(err, fmt.Errorf("%s leads, replicas run on %v: %v", c.Leader, got, r))
		}
		return err
	})
}

// holders returns the nodes that run a replica of a cell, whether or not it is in service.
func (w *world) holders(key group.Key) (ids []perigee.NodeID) {
	for id, n := range w.nodes.Range {
		if st, _ := n.(*node).OpenExisting(); st != nil && st.Replicas.Group(key.String()) != nil {
			ids = append(ids, id.(perigee.NodeID))
		}
	}
	slices.Sort(ids)
	return ids
}

func (w *world) deploy(edit func(*perigee.Manifest)) {
	m := perigee.Manifest{Name: chat, Objects: map[string]perigee.ObjectClass{"Room": {}}}
	edit(&m)
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.Functions[chat], d.EndedPreviews = &perigee.Function{Name: chat, Live: &perigee.Revision{Manifest: m}}, nil
	})
}

// isolate cuts the links between some nodes and the others.
func (w *world) isolate(ids ...perigee.NodeID) {
	w.onRequest.Store(new(func(r *http.Request) error {
		if slices.Contains(ids, perigee.NodeID(r.URL.Host)) != slices.Contains(ids, perigee.NodeID(r.Header.Get("From"))) {
			return errors.New("partitioned")
		}
		return nil
	}))
}
