package sqldb

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/store"
)

// world is a cluster whose nodes run only the storage, and share one View. Nodes are named for their regions.
type world struct {
	*storagetest.Cluster
	t     *testing.T
	nodes map[perigee.NodeID]*node

	loseResponse atomic.Bool // of the next SQL call between nodes
	loseRequest  atomic.Bool // likewise

	drop         atomic.Pointer[func(*http.Request) bool] // selects the requests between nodes that are lost
	nextProposal atomic.Pointer[func() error]             // runs before the next commit is proposed, which an error replaces
}

type node struct {
	*Service
	state *storagetest.Node
}

var shop = perigee.Manifest{
	Name: "shop", Placement: perigee.Policy{Residency: []string{"eu"}},
	SQL: map[string]perigee.Database{"main": {ID: "one", AllowedFunctions: []string{"report-*"}}},
}

func newView(nodes ...perigee.NodeID) *perigee.View {
	v := viewtest.New(shop)
	v.AddNodes(feature.Level, nodes...)
	return v.View()
}

// newWorld starts nodes, of which the first is the primary of shop.
func newWorld(t *testing.T, ids ...perigee.NodeID) *world {
	t.Parallel()
	return startWorld(t, storagetest.New(t, shop, ids...), ids...)
}

func startWorld(t *testing.T, cluster *storagetest.Cluster, ids ...perigee.NodeID) *world {
	w := &world{Cluster: cluster, t: t, nodes: map[perigee.NodeID]*node{}}
	w.Send = w.send
	for _, id := range ids {
		w.nodes[id] = w.newNode(id)
	}
	if err := w.nodes[ids[0]].state.Groups.Found(t.Context(), "shop"); err != nil {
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
		v := w.View()
		for id, n := range w.nodes {
			if _, allowed := group.MayStore(v, "shop", viewtest.Claims(id)); !allowed {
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
	n := &node{}
	n.state = w.Start(id, func(groups *group.Service) func() {
		write := func(ctx context.Context, g *replica.Group, c *store.Command, needsSpace bool) (store.Result, error) {
			if before := w.nextProposal.Swap(nil); before != nil {
				if err := (*before)(); err != nil {
					return store.Result{}, err
				}
			}
			return groups.Write(ctx, g, c, needsSpace)
		}
		n.Service = New(Config{Self: viewtest.Claims(id), View: w.View, Groups: groups, Files: pagedb.NewSet(pagedb.Config{Write: write, CheckSpace: groups.CheckSpace})})
		return n.Close
	})
	return n
}

func (w *world) send(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if drop := w.drop.Load(); drop != nil && (*drop)(r) {
		return nil, errors.New("the node is silent")
	}
	hasStatements := false // calls that close a session run in the background
	if strings.HasPrefix(r.URL.Path, "/sql/") {
		body, _ := io.ReadAll(r.Body)
		r.Body, hasStatements = io.NopCloser(bytes.NewReader(body)), bytes.Contains(body, []byte("statements"))
	}
	if hasStatements && w.loseRequest.Swap(false) {
		return nil, errors.New("the connection was refused")
	}
	resp, err := next.RoundTrip(r)
	if err == nil && hasStatements && w.loseResponse.Swap(false) {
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
	return &request{w, s, ctx, w.nodes[on].Transport(&perigee.Revision{Manifest: *m})}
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
