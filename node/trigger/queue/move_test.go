package queue

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// cluster is a set of nodes that store state and deliver messages. They share one View.
type cluster struct {
	t     testing.TB
	nodes map[perigee.NodeID]*member
	serve http.HandlerFunc // the function, on every node

	mu       sync.Mutex // guards the fields below
	view     *perigee.View
	watchers []chan struct{}
}

type member struct {
	state *storagetest.Node
	*Runner
	silent atomic.Bool // the node is cut off in both directions
}

func newCluster(t testing.TB, serve http.HandlerFunc, on perigee.Trigger, ids ...perigee.NodeID) *cluster {
	c := &cluster{t: t, serve: serve, view: viewOf(on), nodes: map[perigee.NodeID]*member{}}
	c.view.Observed.Nodes = map[perigee.NodeID]*perigee.Peer{}
	for _, id := range ids {
		c.view.Observed.Nodes[id] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id}, State: perigee.NodeAlive}
		c.nodes[id] = &member{}
	}
	c.view.Desired.Primaries = map[string][]*perigee.Primary{"digest": {{Node: ids[0], Number: 1}}}
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	t.Cleanup(func() { cancel(); all.Wait() })
	dir, log := t.TempDir(), slog.New(slog.NewTextHandler(t.Output(), nil))
	for id, m := range c.nodes {
		to := func(to perigee.NodeID) http.RoundTripper { return link{c, id, to} }
		m.state = storagetest.Open(group.Config{
			Dir: filepath.Join(dir, string(id)), Self: perigee.NodeClaims{ID: id}, View: c.View, Watch: c.watch, Control: to, Bulk: to, Logger: log,
			Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
				from, ok := r.Context().Value(linkKey{}).(perigee.NodeID)
				return perigee.NodeClaims{ID: from}, ok
			},
			Claim: func(_ context.Context, function string, number uint64, standby perigee.NodeID) error {
				since := time.Now().Add(-takeoverDelay) // so that deliveries go on while the primary moves
				c.claim(function, &perigee.Primary{Node: id, Number: number, Standby: standby, Since: since})
				return nil
			},
			Full: func() error { return nil },
		})
		t.Cleanup(m.state.Close)
		m.Runner = New(Config{
			Self: id, View: c.View, Watch: c.watch, Resting: func() bool { return false }, State: m.state, Logger: log,
			Serve: func(w http.ResponseWriter, r *http.Request, _, _ string) { c.serve(w, r) },
		})
	}
	for _, m := range c.nodes {
		all.Go(func() { _ = m.state.Groups.Run(ctx) })
		all.Go(func() { _ = m.Run(ctx) })
	}
	return c
}

func (c *cluster) View() *perigee.View {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.view
}

func (c *cluster) watch(context.Context) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	changed := make(chan struct{}, 1)
	c.watchers = append(c.watchers, changed)
	return changed
}

func (c *cluster) claim(function string, h *perigee.Primary) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := c.view.Desired.Primaries[function][0]; h.Number < now.Number {
		return
	}
	d := *c.view.Desired
	d.Primaries = map[string][]*perigee.Primary{function: {h}}
	c.view = &perigee.View{Desired: &d, Observed: c.view.Observed}
	for _, w := range c.watchers {
		select {
		case w <- struct{}{}:
		default:
		}
	}
}

// primaryClaim returns the primary of the function's state.
func (c *cluster) primaryClaim() *perigee.Primary { return c.View().Desired.Primaries["digest"][0] }

type linkKey struct{}

// link is the connection from one node to another.
type link struct {
	c        *cluster
	from, to perigee.NodeID
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	to := l.c.nodes[l.to]
	if to.silent.Load() || l.c.nodes[l.from].silent.Load() {
		return nil, errors.New("silence")
	}
	mux := http.NewServeMux()
	to.state.Groups.Handle(mux)
	in := httptest.NewRequestWithContext(context.WithValue(r.Context(), linkKey{}, l.from), r.Method, r.URL.RequestURI(), r.Body)
	in.Header, in.ContentLength = r.Header, r.ContentLength
	out := httptest.NewRecorder()
	mux.ServeHTTP(out, in)
	return out.Result(), nil
}

// Messages arrive while the queue's primary moves between nodes, and after a standby is promoted. Rejected and delayed
// messages must move with it.
func TestMessagesSurvivePrimaryMoves(t *testing.T) {
	const messages, bad = 300, 50 // one message in bad is rejected
	var mu sync.Mutex             // guards took
	took := map[string]int{}
	c := newCluster(t, func(w http.ResponseWriter, r *http.Request) {
		id := r.Header.Get("Ce-Id")
		if n, err := strconv.Atoi(id); err == nil && n%bad == 0 {
			w.WriteHeader(http.StatusInternalServerError)
		}
		mu.Lock()
		defer mu.Unlock()
		took[id]++
	}, perigee.Trigger{Queue: "mail", Retry: perigee.NoRetry}, "a", "b", "c")
	ids := slices.Sorted(maps.Keys(c.nodes))
	send := func(from perigee.NodeID, m Message) {
		if err := c.nodes[from].Send(t.Context(), "digest", "mail", m); err != nil {
			t.Errorf("%s from %s: %v", m.ID, from, err)
		}
	}
	var next atomic.Int64
	var senders sync.WaitGroup
	for _, from := range ids {
		senders.Go(func() {
			for n := next.Add(1); n <= messages; n = next.Add(1) {
				send(from, Message{ID: fmt.Sprint(n)})
			}
		})
	}
	send("a", Message{ID: "much later", Delay: time.Hour})
	for i, to := range []perigee.NodeID{"b", "c"} {
		until(t, "messages arrive", func() bool { return next.Load() > int64(messages*i/2) })
		if err := c.nodes[c.primaryClaim().Node].state.Groups.Move(t.Context(), group.KeyNamed("digest"), to); err != nil {
			t.Fatal(err)
		}
	}
	senders.Wait()
	fn := c.View().Desired.Functions["digest"]
	left := func(waiting int) func() bool {
		return func() bool {
			list := c.nodes[c.primaryClaim().Node].List(t.Context(), fn)
			return len(list) == 1 && list[0].Waiting == waiting && list[0].Dead == messages/bad && list[0].Trouble == ""
		}
	}
	until(t, "all have come but one", left(1))

	send("a", Message{ID: "later", Delay: 4 * time.Second}) // must not be due before the promotion, even on a busy machine
	old, written := c.primaryClaim(), time.Now()
	until(t, "a whole copy", func() bool {
		standby := c.nodes[c.primaryClaim().Standby]
		if standby == nil {
			return false
		}
		list, err := standby.state.Kept("digest")
		return err == nil && slices.ContainsFunc(list, func(k perigee.KeptStore) bool { return k.Bucket == kv.Messages && k.Whole.After(written) })
	})
	c.nodes[old.Node].silent.Store(true)
	if err := c.nodes[c.primaryClaim().Standby].state.Groups.Promote(t.Context(), group.KeyNamed("digest"), false); err != nil {
		t.Fatal(err)
	}
	send(c.primaryClaim().Node, Message{ID: "new"})
	until(t, "the later one has come, too", left(1))
	list, err := c.nodes[c.primaryClaim().Node].Peek(t.Context(), "digest", queueformat.Dead("mail"), messages)
	if err != nil || len(list) != messages/bad {
		t.Errorf("dead are %+v, %v", list, err)
	}
	mu.Lock()
	defer mu.Unlock()
	if len(took) != messages+2 || took["later"] != 1 || took["new"] != 1 {
		t.Errorf("%d came, and later %d times", len(took), took["later"])
	}
	twice := 0
	for _, n := range took {
		twice += n - 1
	}
	t.Logf("%d came more than once", twice)
}
