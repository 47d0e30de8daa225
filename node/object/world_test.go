package object

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// world is a cluster with real storage, Raft groups and links. Its network, its clock and its guests are simulated.
type world struct {
	*storagetest.Cluster
	t        *testing.T
	manifest perigee.Manifest
	ids      []perigee.NodeID

	attach func(perigee.NodeID, *Service, *pagedb.Set) // adds services to a node that starts; may be nil

	nodes sync.Map // by ID: the latest *testNode
	ran   sync.Map // the words that an instance has seen

	shortages atomic.Int64 // the number of alarms that are yet to crash or throw for lack of the node's memory
}

type testNode struct {
	*Service
	state *storagetest.Node
}

// inWorld runs a test in a cluster whose first node is the primary. configure may change it before it starts.
func inWorld(t *testing.T, ids []perigee.NodeID, configure, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
		m := perigee.Manifest{Name: "chat", Objects: map[string]perigee.ObjectClass{"Room": {}}, ObjectPlacement: perigee.ObjectsNearUsers}
		w := &world{Cluster: storagetest.New(t, m, ids...), t: t, manifest: m, ids: ids}
		w.Delay = func(_, _ perigee.NodeID) time.Duration { return time.Millisecond }
		configure(w)
		for _, id := range ids {
			w.start(id)
		}
		w.check(w.node(ids[0]).state.Groups.Found(t.Context(), m.Name))
		w.AwaitMajority(m.Name)
		test(w)
	})
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) start(id perigee.NodeID) {
	n := &testNode{}
	n.state = w.Start(id, func(groups *group.Service) func() {
		pages := pagedb.NewSet(pagedb.Config{Write: groups.Write})
		store := objectdb.New(objectdb.Config{Pages: pages, Write: groups.Write, Logger: w.Logger})
		store.Register(groups, w.View)
		n.Service = New(Config{
			Self:    viewtest.Claims(id),
			View:    w.View,
			Watch:   w.Watch,
			Groups:  groups,
			Store:   store,
			Crowded: func(perigee.RevisionID) bool { return false },
			Publish: func(map[string]perigee.ObjectFlags) {},
			Logger:  w.Logger,
		})
		if w.attach != nil {
			w.attach(id, n.Service, pages)
		}
		n.SetRunner(journalRunner{w, id})
		return func() {
			n.Close()
			store.Close()
		}
	})
	w.nodes.Store(id, n)
}

func (w *world) node(id perigee.NodeID) *testNode {
	n, _ := w.nodes.Load(id)
	return n.(*testNode)
}

func (w *world) noteRun(word string) {
	if _, again := w.ran.LoadOrStore(word, true); again && word != "" {
		w.t.Errorf("the call %s ran twice", word)
	}
}

func room(name string, j objectid.Jurisdiction) mailbox.Stub {
	return mailbox.Stub{Class: "Room", ID: objectid.FromName("Room", name, j).String(), Name: name}
}

func refOf(stub mailbox.Stub) objectdb.Ref {
	id, _ := objectdb.ParseID(stub.ID)
	return objectdb.Ref{Function: "chat", Namespace: stub.Class, ID: id}
}

// testCall is the caller of one call.
type testCall struct {
	port mailbox.Peer
	done chan struct{}

	// These are valid once done is closed.
	node    perigee.NodeID
	journal []string
	err     error
	ended   time.Time
}

func (c *testCall) Deliver(f mailbox.Frame) {
	switch words := strings.Fields(string(f.Data)); {
	case !f.Ends():
		return
	case f.Kind == mailbox.FrameLast:
		c.node, c.journal = perigee.NodeID(words[0]), words[1:]
	default:
		c.err = fmt.Errorf("%d %s", f.Code, f.Data)
	}
	c.ended = time.Now()
	close(c.done)
}

// requestAt returns the context of a request that has entered at a node.
func (w *world) requestAt(gateway perigee.NodeID) context.Context {
	return group.WithSession(w.t.Context(), "chat", placement.StateCaller{Region: viewtest.Claims(gateway).Region}, false)
}

// send begins a call of one of a node's callers.
func (w *world) send(from perigee.NodeID, caller int, stub mailbox.Stub, text string) *testCall {
	return w.sendIn(w.requestAt(from), from, caller, stub, text)
}

func (w *world) sendIn(ctx context.Context, from perigee.NodeID, caller int, stub mailbox.Stub, text string) *testCall {
	open, err := w.node(from).For(&w.manifest).Find(ctx, stub)
	w.check(err)
	c := &testCall{done: make(chan struct{})}
	c.port = open(mailbox.Frame{Kind: mailbox.FrameCall, Text: true, Code: caller, Data: []byte(text)}, "", c)
	return c
}

func (w *world) await(c *testCall) *testCall {
	w.t.Helper()
	select {
	case <-c.done:
	case <-time.After(time.Minute):
		w.t.Fatal("a call neither returned nor failed")
	}
	return c
}

func (w *world) move(stub mailbox.Stub, anchor perigee.NodeID) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
	defer cancel()
	ref, cfg := refOf(stub), w.node(anchor).cfg
	to, err := cfg.Groups.Cells().EnsureCell(ctx, ref.Function, anchor, objectid.ID(ref.ID).Jurisdiction())
	if err != nil {
		return err
	}
	at, err := cfg.Store.Locate(ctx, ref)
	if err != nil {
		return err
	}
	from := group.Key{Function: ref.Function, Cell: at.Cell}
	leader := cfg.Groups.CellPrimary(from)
	if leader == "" {
		return fmt.Errorf("%s has no leader", from)
	}
	return w.node(leader).Move(ctx, from, ref, to.Cell, objectdb.Placement{Reason: "test"})
}
