package sqldb

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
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
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/pagedb"
	"github.com/perigee-edge/perigee/internal/storage/sqlapi"
	"github.com/perigee-edge/perigee/internal/sys/scope"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/state"
)

// world is a cluster whose nodes run only the storage, and share one View. Nodes are named for their regions.
type world struct {
	t     *testing.T
	view  atomic.Pointer[perigee.View]
	nodes map[perigee.NodeID]*node

	loseResponse atomic.Bool // of the next SQL call between nodes
	loseRequest  atomic.Bool // likewise
	mu           sync.Mutex  // serializes changes of the View
}

type node struct {
	*Service
	state   *state.Service
	server  *httptest.Server
	changed chan struct{}
}

var shop = perigee.Manifest{
	Name: "shop", Placement: perigee.Policy{Residency: []string{"eu"}},
	SQL: map[string]perigee.Database{"main": {ID: "one", AllowedFunctions: []string{"report-*"}}},
}

func claims(id perigee.NodeID) perigee.NodeClaims {
	return perigee.NodeClaims{ID: id, Region: perigee.Region(id)}
}

func newView(nodes ...perigee.NodeID) *perigee.View {
	v := &perigee.View{
		Desired: &perigee.Desired{
			Functions: map[string]*perigee.Function{"shop": {Name: "shop", Live: &perigee.Revision{Manifest: shop}}},
			Regions:   perigee.BuiltinRegions(), Homes: map[string][]*perigee.Home{},
		},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
	}
	for _, id := range nodes {
		p := &perigee.Peer{NodeClaims: claims(id), State: perigee.NodeAlive}
		p.Manifests = uint32(feature.Databases)
		v.Observed.Nodes[id] = p
	}
	return v
}

// newWorld starts nodes, of which the first is the primary of shop.
func newWorld(t *testing.T, ids ...perigee.NodeID) *world {
	t.Parallel()
	w := &world{t: t, nodes: map[perigee.NodeID]*node{}}
	w.view.Store(newView(ids...))
	for _, id := range ids {
		w.nodes[id] = w.newNode(id)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, n := range w.nodes {
		running.Go(func() { _ = n.state.Run(ctx) })
	}
	t.Cleanup(func() {
		cancel()
		running.Wait()
		for _, n := range w.nodes {
			n.Close()
			n.state.Close()
		}
		for _, n := range w.nodes {
			n.server.CloseClientConnections()
			n.server.Close()
		}
	})
	if err := w.nodes[ids[0]].state.Found(ctx, "shop"); err != nil {
		t.Fatal(err)
	}
	w.request(ids[0]).expect("CREATE TABLE t(n UNIQUE)", "[]")
	w.awaitReplicas()
	return w
}

// awaitReplicas waits until the allowed nodes have joined the group. A node that joins during a slow call takes the
// term that it learns for an election, and stops waiting for the result.
func (w *world) awaitReplicas() {
	poll.NoError(w.t, time.Minute, "the replicas", func() error {
		v := w.view.Load()
		for id, n := range w.nodes {
			if _, allowed := group.MayStore(v, "shop", claims(id)); !allowed {
				continue
			}
			if g := n.cfg.Groups.ReplicaOf(v, "shop"); g == nil || !g.Status().HasData || g.Status().Leader == "" {
				return fmt.Errorf("%s has not joined", id)
			}
		}
		return nil
	})
}

func (w *world) newNode(id perigee.NodeID) *node {
	n, mux := &node{changed: make(chan struct{}, 1)}, http.NewServeMux()
	connect := func(to perigee.NodeID) http.RoundTripper { return link{w, id, to} }
	n.state = state.New(state.Config{
		Dir: w.t.TempDir(), Self: claims(id), View: w.view.Load, Control: connect, Bulk: connect, Logger: slog.New(slog.DiscardHandler),
		Watch: func(context.Context) <-chan struct{} { return n.changed },
		Full:  func() error { return nil },
		Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
			return claims(perigee.NodeID(r.Header.Get("From"))), true
		},
		Claim: func(_ context.Context, function string, number uint64, standby perigee.NodeID) error {
			w.claim(function, &perigee.Home{Node: id, Number: number, Standby: standby, Since: time.Now()})
			return nil
		},
	})
	groups := n.state.Groups()
	n.Service = New(Config{Self: claims(id), View: w.view.Load, Groups: groups, Files: pagedb.NewSet(pagedb.Config{Write: groups.Write})})
	n.state.Handle(mux)
	n.server = httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(rw).EnableFullDuplex()
		mux.ServeHTTP(rw, r)
	}))
	return n
}

func (w *world) claim(function string, h *perigee.Home) {
	w.mu.Lock()
	defer w.mu.Unlock()
	v := w.view.Load()
	d := *v.Desired
	d.Homes = maps.Clone(d.Homes)
	homes := append(slices.DeleteFunc(slices.Clone(d.Homes[function]), func(o *perigee.Home) bool { return o.Node == h.Node }), h)
	slices.SortStableFunc(homes, func(a, b *perigee.Home) int { return cmp.Compare(b.Number, a.Number) })
	d.Homes[function] = homes
	w.view.Store(&perigee.View{Desired: &d, Observed: v.Observed})
	for _, n := range w.nodes {
		select {
		case n.changed <- struct{}{}:
		default:
		}
	}
}

func (w *world) awaitMajority() {
	poll.NoError(w.t, time.Minute, "three replicas", func() error {
		r, err := w.nodes["fra"].state.Replication(w.t.Context(), "shop")
		if err != nil || r.Changing || r.Guarantee != state.GuaranteeMajority {
			return fmt.Errorf("%+v, %v", r, err)
		}
		return nil
	})
}

type link struct {
	w        *world
	from, to perigee.NodeID
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	server := l.w.nodes[l.to].server
	r = r.Clone(r.Context())
	if r.URL.Scheme, r.URL.Host = "http", server.Listener.Addr().String(); r.Header == nil {
		r.Header = http.Header{}
	}
	r.Header.Set("From", string(l.from))
	hasStatements := false // calls that close a session run in the background
	if strings.HasPrefix(r.URL.Path, "/sql/") {
		body, _ := io.ReadAll(r.Body)
		r.Body, hasStatements = io.NopCloser(bytes.NewReader(body)), bytes.Contains(body, []byte("statements"))
	}
	if hasStatements && l.w.loseRequest.Swap(false) {
		return nil, errors.New("the connection was refused")
	}
	resp, err := server.Client().Transport.RoundTrip(r)
	if err == nil && hasStatements && l.w.loseResponse.Swap(false) {
		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		return nil, errors.New("the connection was lost")
	}
	return resp, err
}

// request is one run of a guest.
type request struct {
	*world
	*scope.Scope
	ctx       context.Context
	transport *Transport
}

func (w *world) request(on perigee.NodeID) *request { return w.requestOf(&shop, on) }

func (w *world) requestOf(m *perigee.Manifest, on perigee.NodeID) *request {
	s := &scope.Scope{}
	w.t.Cleanup(s.Close)
	ctx := group.WithSession(scope.With(w.t.Context(), s), m.Name, placement.StateCaller{}, false)
	return &request{w, s, ctx, w.nodes[on].Transport(m)}
}

// post returns the response, and the rows of its last result or its error.
func (r *request) post(body string) (string, *sqlapi.Response) {
	var answer sqlapi.Response
	resp, err := r.transport.RoundTrip(httptest.NewRequestWithContext(r.ctx, "POST", "http://main.sql.internal/run", strings.NewReader(body)))
	if err == nil {
		err = json.NewDecoder(resp.Body).Decode(&answer)
	}
	switch {
	case err != nil:
		return err.Error(), &answer
	case answer.Error != nil:
		return cmp.Or(answer.Error.Reason, answer.Error.Name) + ": " + answer.Error.Message, &answer
	}
	return string(answer.Results[len(answer.Results)-1].Rows), &answer
}

// run sends SQL. fields are further members of the JSON object.
func (r *request) run(sql string, fields ...string) (string, *sqlapi.Response) {
	return r.post("{" + strings.Join(append(fields, fmt.Sprintf(`"statements": [{"sql": %q}]`, sql)), ",") + "}")
}

func (r *request) expect(sql, prefix string, fields ...string) *sqlapi.Response {
	r.t.Helper()
	got, resp := r.run(sql, fields...)
	if !strings.HasPrefix(got, prefix) {
		r.t.Errorf("%s = %s, want %s", sql, got, prefix)
	}
	return resp
}
