package kv

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// world is a cluster whose nodes run only the state service. They share one View. Unlike those of storagetest, they
// talk in memory, so that tests can use fake time and cut single links.
type world struct {
	*viewtest.Shared
	t    testing.TB
	dir  string
	mu   sync.Mutex // guards the fields below
	node map[perigee.NodeID]*Service
	cut  map[perigee.NodeID]bool // nodes that are cut off in both directions
	full map[perigee.NodeID]bool

	rollout      atomic.Pointer[placement.Rollout]
	loseResponse atomic.Pointer[func(*http.Request) bool]
	onFeed       atomic.Pointer[func(*http.Request)]
	refuseClaims atomic.Bool
	feedsStalled atomic.Bool
	moves        sync.Map // the reasons of the automatic moves, by time
	ownViews     sync.Map // by node; see isolate
	disks        sync.Map // by node: its machine.DiskSpeed
	rooms        sync.Map // by node: its free bytes, as an int64; there is no limit without one
	simulated    bool     // time is fake, which rules out sockets
}

const (
	function = "shop"
	key      = "cart.state.internal/a"
)

// newWorld starts nodes, named for their regions, and a function with the bucket cart that may run in the EU.
func newWorld(t testing.TB, buckets map[string]perigee.Bucket, nodes ...perigee.NodeID) *world {
	w := &world{t: t, dir: t.TempDir(), node: map[perigee.NodeID]*Service{}, cut: map[perigee.NodeID]bool{}, full: map[perigee.NodeID]bool{}}
	w.Shared = viewtest.New(perigee.Manifest{Name: function, State: buckets, Placement: perigee.Policy{Residency: []string{"eu"}}})
	w.AddNodes(0, nodes...)
	for _, id := range nodes {
		w.start(id)
	}
	return w
}

type peerKey struct{}

// start starts a node on its directory.
func (w *world) start(id perigee.NodeID) *Service {
	socket := filepath.Join(w.dir, string(id)+".sock")
	if w.simulated {
		socket = ""
	}
	clock := new(clustertime.Clock)
	clock.Set(clustertime.Trusted, 0, time.Now())
	groups := group.New(group.Config{
		Clock: clock,
		Dir:   filepath.Join(w.dir, string(id)), Socket: socket, Self: viewtest.Claims(id),
		View: func() *perigee.View {
			if own, ok := w.ownViews.Load(id); ok {
				return own.(*perigee.View)
			}
			return w.View()
		},
		Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
		Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
			c, ok := r.Context().Value(peerKey{}).(perigee.NodeClaims)
			return c, ok
		},
		Moved:   func(_ string, at time.Time, reason string) { w.moves.Store(at, reason) },
		Rollout: func(*perigee.View, *perigee.Function) *placement.Rollout { return w.rollout.Load() },
		Watch:   w.Watch,
		Control: func(to perigee.NodeID) http.RoundTripper { return link{w, id, to} },
		Bulk:    func(to perigee.NodeID) http.RoundTripper { return link{w, id, to} },
		Claim: func(_ context.Context, function string, number uint64, standby perigee.NodeID) error {
			if w.refuseClaims.Load() {
				return errors.New("the clock is wrong")
			}
			h := &perigee.Primary{Node: id, Number: number, Standby: standby, Since: time.Now()}
			if own, ok := w.ownViews.Load(id); ok {
				d := *own.(*perigee.View).Desired
				d.Primaries = map[string][]*perigee.Primary{function: viewtest.WithClaim(d.Primaries[function], h)}
				w.ownViews.Store(id, &perigee.View{Desired: &d, Observed: own.(*perigee.View).Observed})
				return nil
			}
			w.Claim(function, h)
			return nil
		},
		Disk: func() machine.DiskSpeed {
			speed, _ := w.disks.LoadOrStore(id, machine.DiskSpeed{})
			return speed.(machine.DiskSpeed)
		},
		Room: func() int64 {
			room, _ := w.rooms.LoadOrStore(id, int64(math.MaxInt64))
			return room.(int64)
		},
		Full: func() error {
			w.mu.Lock()
			defer w.mu.Unlock()
			if w.full[id] {
				return errors.New("no room")
			}
			return nil
		},
	})
	s := New(groups, Config{})
	w.t.Cleanup(s.stop)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.node[id] = s
	return s
}

// stop closes a node's groups and buckets.
func (s *Service) stop() {
	s.groups.Close()
	s.Close()
}

// run makes all nodes follow the records until stop is called or the test ends.
func (w *world) run() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for _, s := range w.node {
		all.Go(func() { _ = s.groups.Run(ctx) })
	}
	stop = func() { cancel(); all.Wait() }
	w.t.Cleanup(stop)
	return stop
}

// runNode runs one node, which was started after run.
func (w *world) runNode(s *Service) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.groups.Run(ctx) })
	w.t.Cleanup(func() { cancel(); running.Wait() })
}

func (w *world) service(id perigee.NodeID) *Service {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.node[id]
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) primaryClaim() *perigee.Primary { return group.LatestPrimary(w.View(), function) }

func (w *world) cutOff(id perigee.NodeID, cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut[id] = cut
}

func (w *world) setFull(id perigee.NodeID, full bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.full[id] = full
}

// changeFunction replaces the function's live revision and placement by changed copies.
func (w *world) changeFunction(f func(*perigee.Function)) {
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		fn, live := *d.Functions[function], *d.Functions[function].Live
		fn.Live = &live
		f(&fn)
		d.Functions = map[string]*perigee.Function{function: &fn}
	})
}

// newCluster returns a running world in which the first node is the primary and the key has the value "one".
func newCluster(t *testing.T, guarantee perigee.Guarantee, nodes ...perigee.NodeID) *world {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, nodes...)
	if guarantee == perigee.GuaranteeAsync {
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Replication = perigee.ReplicationAsync })
	}
	w.run()
	w.must(w.node[nodes[0]].groups.Found(t.Context(), function))
	w.want(nodes[0], "PUT", key, "one", 204, "")
	w.settled(guarantee)
	return w
}

// settled waits until all replicas are in place, and returns their nodes in alphabetical order.
func (w *world) settled(guarantee perigee.Guarantee) (nodes []perigee.NodeID) {
	w.t.Helper()
	poll.NoError(w.t, time.Minute, "the replicas to settle", func() error {
		h := w.primaryClaim()
		r, err := w.service(h.Node).groups.Replication(w.t.Context(), group.KeyNamed(function))
		if err != nil || r.Changing || r.Guarantee != guarantee || r.Primary != h.Node || r.Warning != "" || (len(r.Replicas) > 1 && h.Standby == "") {
			return fmt.Errorf("%#v, %v", r, err)
		}
		nodes = nil
		for _, c := range r.Replicas {
			nodes = append(nodes, c.Node)
		}
		return nil
	})
	return slices.Sorted(slices.Values(nodes))
}

// want checks the status of a request, and that its body contains a text.
func (w *world) want(from perigee.NodeID, method, url, body string, status int, text string, header ...string) http.Header {
	w.t.Helper()
	got, answer, h := w.ask(from, method, url, body, header...)
	if got != status || !strings.Contains(answer, text) {
		w.t.Errorf("%s %s from %s: %d %.300q, want %d %q", method, url, from, got, answer, status, text)
	}
	return h
}

// copied waits until a node's own replica has a value for the key.
func (w *world) copied(id perigee.NodeID, value string) {
	w.t.Helper()
	w.until("a copy of "+value, func() bool { return strings.Contains(w.export(id, KeptCopy), `"value":"`+value+`"`) })
}

// export returns the contents of a node's buckets with a role.
func (w *world) export(id perigee.NodeID, role string) string {
	var out strings.Builder
	kept, _ := w.service(id).Kept(function)
	for _, k := range kept {
		if k.Role == role {
			_ = w.service(id).Export(function, k.ID, &out) // the caller finds a value missing
		}
	}
	return out.String()
}

// filesWith returns the files of a node that contain a text.
func (w *world) filesWith(id perigee.NodeID, text string) (paths []string) {
	_ = filepath.WalkDir(filepath.Join(w.dir, string(id)), func(path string, _ fs.DirEntry, _ error) error {
		if data, _ := os.ReadFile(path); bytes.Contains(data, []byte(text)) {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

// until waits for a condition.
func (w *world) until(what string, f func() bool) {
	w.t.Helper()
	poll.Until(w.t, what, f)
}

// link is the connection from one node to another.
type link struct {
	w        *world
	from, to perigee.NodeID
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	to := l.w.service(l.to)
	connected := func() error {
		l.w.mu.Lock()
		defer l.w.mu.Unlock()
		if l.w.cut[l.from] || l.w.cut[l.to] || to == nil || l.w.node[l.to] != to {
			return fmt.Errorf("%s is silent", l.to)
		}
		return nil
	}
	if err := connected(); err != nil {
		return nil, err
	}
	if r.Body == nil {
		r.Body = http.NoBody
	}
	defer r.Body.Close()
	mux := http.NewServeMux()
	to.groups.Handle(mux)
	in := httptest.NewRequestWithContext(context.WithValue(r.Context(), peerKey{}, viewtest.Claims(l.from)), r.Method, r.URL.RequestURI(), flow.CheckedReader(r.Body, connected))
	in.Header, in.ContentLength = r.Header, r.ContentLength
	if strings.HasPrefix(r.URL.Path, "/state/feed/") {
		if see := l.w.onFeed.Load(); see != nil {
			(*see)(in)
		}
		return stream(mux, in, func() error { return cmp.Or(connected(), l.w.awaitFeed(r.Context())) })
	}
	out := httptest.NewRecorder()
	mux.ServeHTTP(out, in)
	if lose := l.w.loseResponse.Load(); lose != nil && (*lose)(r) {
		return nil, errors.New("the response was lost")
	}
	resp := out.Result()
	resp.Body = io.NopCloser(flow.CheckedReader(resp.Body, r.Context().Err)) // like a real transport, whose body fails after a cancellation
	return resp, connected()
}

// ask sends a guest's request from a node and returns its status and body.
func (w *world) ask(from perigee.NodeID, method, url, body string, header ...string) (int, string, http.Header) {
	w.t.Helper()
	r := httptest.NewRequestWithContext(w.t.Context(), method, "http://"+url, strings.NewReader(body))
	r.RequestURI = ""
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Add(header[i], header[i+1])
	}
	resp, err := w.service(from).TransportFor(&w.View().Desired.Functions[function].Live.Manifest, http.DefaultTransport).RoundTrip(r)
	if err != nil {
		w.t.Fatal(err)
	}
	defer resp.Body.Close()
	var text bytes.Buffer
	if _, err := io.Copy(&text, resp.Body); err != nil {
		w.t.Fatal(err)
	}
	return resp.StatusCode, text.String(), resp.Header
}
