package pagefile_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/test/pagesql"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagefile"
)

const function = "shop"

// world is a cluster whose nodes run only the state service and talk HTTP over loopback. They share one View.
type world struct {
	*storagetest.Cluster
	t        *testing.T
	manifest *perigee.Manifest
	nodes    sync.Map // by ID: its latest *process

	replies   atomic.Int64 // writes to the streams of files, each of which ends a round trip
	loseReply atomic.Bool  // the next one breaks its stream
	silent    atomic.Bool  // the primary receives nothing more on any stream

	nextProposal atomic.Pointer[func() error] // runs before the next commit is proposed, which an error replaces

	isolated atomic.Bool // the first primary, "a", is cut off from the others
}

type process struct {
	state *storagetest.Node
	files *pagefile.Service
}

// newWorld makes the first node the primary.
func newWorld(t *testing.T, ids ...perigee.NodeID) *world {
	t.Parallel()
	dir, err := os.MkdirTemp("/dev/shm", "pagefile") // syncing a real disk would take most of the time
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	live := &perigee.Revision{Manifest: perigee.Manifest{Name: function, SQL: map[string]perigee.Database{"main": {}}}}
	w := &world{t: t, manifest: new(live.Manifest)}
	w.Cluster = storagetest.New(t, live.Manifest)
	w.Dir, w.Upgrades, w.Serve, w.Send = dir, true, w.serve, w.send
	for _, id := range ids {
		w.start(id)
	}
	w.must(w.node(ids[0]).state.Groups.Found(t.Context(), function))
	return w
}

func newPeer(id perigee.NodeID) *perigee.Peer {
	p := &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id, Region: "fra"}, State: perigee.NodeAlive}
	p.Version, p.Manifests = "test", feature.Level
	return p
}

func (w *world) node(id perigee.NodeID) *process {
	entry, _ := w.nodes.Load(id)
	p, _ := entry.(*process)
	return p
}

// start adds a node to the View and runs it. Starting it again is an upgrade.
func (w *world) start(id perigee.NodeID) {
	w.Change(func(_ *perigee.Desired, o *perigee.Observed) { o.Nodes[id] = newPeer(id) })
	p := &process{}
	p.state = w.Start(id, func(groups *group.Service) func() {
		p.files = pagefile.New(pagefile.Config{Groups: groups, View: w.View, Logger: w.Logger})
		p.files.BeforeProposal(func() error {
			if before := w.nextProposal.Swap(nil); before != nil {
				return (*before)()
			}
			return nil
		})
		return nil
	})
	w.nodes.Store(id, p)
}

var errLinkDown = errors.New("the link is down")

func (w *world) send(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if r.Header.Get("From") != "a" && r.URL.Host != w.Address("a") {
		return next.RoundTrip(r)
	}
	if r.Body != nil && r.Body != http.NoBody {
		r.Body = isolatedBody{r.Body, w}
	}
	if w.isolated.Load() {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, errLinkDown
	}
	return next.RoundTrip(r)
}

// isolatedBody breaks a stream that was opened before the isolation.
type isolatedBody struct {
	io.ReadCloser
	world *world
}

func (b isolatedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.world.isolated.Load() {
		return 0, errLinkDown
	}
	return n, err
}

func (w *world) serve(next http.Handler, out http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("uri") {
		out, r.Body = watchedWriter{out, w}, watchedBody{r.Body, w}
	}
	next.ServeHTTP(out, r)
}

type watchedBody struct {
	io.ReadCloser
	world *world
}

func (b watchedBody) Read(p []byte) (int, error) {
	for {
		n, err := b.ReadCloser.Read(p)
		if err != nil || !b.world.silent.Load() {
			return n, err
		}
	}
}

type watchedWriter struct {
	http.ResponseWriter
	world *world
}

func (w watchedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w watchedWriter) Write(p []byte) (int, error) {
	if len(p) > 1 && w.world.loseReply.Swap(false) {
		return 0, io.ErrClosedPipe
	}
	if len(p) > 1 && len(p) < 32<<10 { // neither a sign of life nor a full part of a long reply
		w.world.replies.Add(1)
	}
	return w.ResponseWriter.Write(p)
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// primary returns the group at the node that the Primary record names.
func (w *world) primary() *replica.Group {
	v := w.View()
	return w.node(group.LatestPrimary(v, function).Node).state.Groups.ReplicaOf(v, function)
}

func (w *world) awaitMembers(n int) {
	w.t.Helper()
	poll.NoError(w.t, time.Minute, "the group to settle", func() error {
		if s := w.primary().Status(); !s.Settled || len(s.Members) != n {
			return errors.New("it is changing")
		}
		return nil
	})
}

// guest is a SQLite connection that outlives its requests.
type guest struct {
	*pagesql.Conn
	w       *world
	at      *process
	session *pagefile.Session
	cancel  context.CancelFunc
}

func (w *world) guestAt(id perigee.NodeID) *guest {
	conn, err := pagesql.Open(nil)
	w.must(err)
	g := &guest{Conn: conn, w: w, at: w.node(id)}
	g.nextRequest()
	w.t.Cleanup(func() { conn.Close(); g.cancel() })
	return g
}

func (g *guest) nextRequest() *guest {
	if g.session != nil {
		g.w.must(g.session.Close())
		g.cancel()
	}
	ctx, cancel := context.WithCancel(context.Background())
	g.session, g.cancel = g.at.files.NewSession(ctx, g.w.manifest, pagedb.Options{LockTimeout: time.Minute}), cancel
	f, err := g.session.Open("main")
	g.w.must(err)
	g.File = f
	return g
}

func (g *guest) expect(sql, want string) {
	g.w.t.Helper()
	if got, err := g.Run(sql); err != nil || got != want {
		g.w.t.Fatalf("%s = %.200q, %v; want %q", sql, got, err, want)
	}
}

func (g *guest) expectError(sql string, want error) {
	g.w.t.Helper()
	if _, err := g.Run(sql); !errors.Is(err, want) {
		g.w.t.Fatalf("%s failed with %v, want %v", sql, err, want)
	}
}
