package blob_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/blob"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/store"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/state"
)

// world is a cluster whose nodes run only the storage. They share one View with one function, which may run in the EU.
type world struct {
	t        *testing.T
	function string
	dir      string
	s3       map[string]blob.S3Config

	mu       sync.Mutex // guards the fields below
	view     *perigee.View
	nodes    map[perigee.NodeID]*member
	watchers []chan struct{}

	full         atomic.Bool
	loseResponse atomic.Pointer[func(*http.Request) bool]
}

type member struct {
	*blob.Service
	state *state.Service
	mux   *http.ServeMux
	stop  func()
}

const chunk = store.BlobChunkBytes

// newWorld declares the store "files", and makes the first node the primary. Nodes are named for their regions.
func newWorld(t *testing.T, files perigee.BlobStore, s3 map[string]blob.S3Config, nodes ...perigee.NodeID) *world {
	w := &world{t: t, function: fmt.Sprint("shop-", rand.Uint32()), dir: t.TempDir(), s3: s3, nodes: map[perigee.NodeID]*member{}}
	fn := &perigee.Function{Name: w.function, Live: &perigee.Revision{Manifest: perigee.Manifest{
		Name: w.function, Blobs: map[string]perigee.BlobStore{"files": files}, Placement: perigee.Policy{Residency: []string{"eu"}},
	}}}
	w.view = &perigee.View{
		Desired:  &perigee.Desired{Functions: map[string]*perigee.Function{w.function: fn}, Regions: perigee.BuiltinRegions(), Homes: map[string][]*perigee.Home{}},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
	}
	for _, id := range nodes {
		w.view.Observed.Nodes[id] = &perigee.Peer{NodeClaims: claims(id), State: perigee.NodeAlive}
	}
	for _, id := range nodes {
		w.start(id)
	}
	w.must(w.node(nodes[0]).state.Found(t.Context(), w.function))
	return w
}

func claims(id perigee.NodeID) perigee.NodeClaims {
	return perigee.NodeClaims{ID: id, Region: perigee.Region(id)}
}

type peerKey struct{}

func (w *world) start(id perigee.NodeID) {
	log := slog.New(slog.NewTextHandler(w.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	full := func() error {
		if w.full.Load() {
			return errors.New("no room")
		}
		return nil
	}
	connect := func(to perigee.NodeID) http.RoundTripper { return link{w, id, to} }
	m := &member{mux: http.NewServeMux(), state: state.New(state.Config{
		Dir: filepath.Join(w.dir, string(id)), Self: claims(id), View: w.View, Logger: log, Watch: w.watch, Control: connect, Bulk: connect, Full: full,
		Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
			c, ok := r.Context().Value(peerKey{}).(perigee.NodeClaims)
			return c, ok
		},
		Claim: func(_ context.Context, function string, number uint64, standby perigee.NodeID) error {
			w.change(func(d *perigee.Desired) {
				homes := append(slices.Clone(d.Homes[function]), &perigee.Home{Node: id, Number: number, Standby: standby, Since: time.Now()})
				slices.SortStableFunc(homes, func(a, b *perigee.Home) int { return cmp.Compare(b.Number, a.Number) })
				d.Homes = map[string][]*perigee.Home{function: homes[:1]}
			})
			return nil
		},
	})}
	m.Service = blob.New(blob.Config{Groups: m.state.Groups(), Self: claims(id), View: w.View, Full: full, S3: w.s3, Lease: 300 * time.Millisecond, Logger: log})
	m.state.Handle(m.mux)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = m.state.Run(ctx) })
	m.stop = sync.OnceFunc(func() {
		w.mu.Lock()
		delete(w.nodes, id)
		w.mu.Unlock()
		cancel()
		running.Wait()
		m.state.Close()
	})
	w.t.Cleanup(m.stop)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[id] = m
}

func (w *world) node(id perigee.NodeID) *member {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.nodes[id]
}

func (w *world) View() *perigee.View {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view
}

func (w *world) watch(context.Context) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watchers = append(w.watchers, make(chan struct{}, 1))
	return w.watchers[len(w.watchers)-1]
}

func (w *world) change(f func(*perigee.Desired)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d := *w.view.Desired
	f(&d)
	w.view = &perigee.View{Desired: &d, Observed: w.view.Observed}
	for _, c := range w.watchers {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// revised returns the function with a changed manifest.
func (w *world) revised(f func(*perigee.Manifest)) *perigee.Function {
	m := w.View().Desired.Functions[w.function].Live.Manifest
	m.Blobs = maps.Clone(m.Blobs)
	f(&m)
	return &perigee.Function{Name: w.function, Live: &perigee.Revision{Manifest: m}}
}

func (w *world) deploy(fn *perigee.Function) {
	w.change(func(d *perigee.Desired) { d.Functions = map[string]*perigee.Function{fn.Name: fn} })
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) primary() perigee.NodeID { return group.LatestHome(w.View(), w.function).Node }

func (w *world) awaitMajority() {
	poll.NoError(w.t, time.Minute, "three voters", func() error {
		r, err := w.node(w.primary()).state.Replication(w.t.Context(), w.function)
		if err != nil || r.Changing || r.Guarantee != state.GuaranteeMajority {
			return fmt.Errorf("%+v, %v", r, err)
		}
		return nil
	})
}

// counters returns the primary's description of the store, or nil.
func (w *world) counters() (s *store.BlobStore) {
	g := w.node(w.primary()).state.Groups().ReplicaOf(w.View(), w.function)
	w.must(g.View(func(tx *store.Tx) error { s = tx.BlobStore("files"); return nil }))
	return s
}

func (w *world) store(id perigee.NodeID) blob.Store { return w.node(id).Open(w.function, "files", nil) }

type link struct {
	w        *world
	from, to perigee.NodeID
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	to := l.w.node(l.to)
	if r.Body == nil {
		r.Body = http.NoBody
	}
	defer r.Body.Close()
	if to == nil || l.w.node(l.from) == nil {
		return nil, fmt.Errorf("%s is silent", l.to)
	}
	in := httptest.NewRequestWithContext(context.WithValue(r.Context(), peerKey{}, claims(l.from)), r.Method, r.URL.RequestURI(), r.Body)
	in.Header, in.ContentLength = r.Header, r.ContentLength
	out := httptest.NewRecorder()
	to.mux.ServeHTTP(out, in)
	if lose := l.w.loseResponse.Load(); lose != nil && (*lose)(r) {
		return nil, errors.New("the response was lost")
	}
	return out.Result(), nil
}

// guest sends requests as a guest on one node does.
type guest struct {
	*testing.T
	w    *world
	node perigee.NodeID
}

func (g guest) send(method, target string, body io.Reader, header ...string) *http.Response {
	g.Helper()
	r, err := http.NewRequestWithContext(g.Context(), method, "http://files.blob.internal"+target, body)
	if err != nil {
		g.Fatal(err)
	}
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	resp, err := g.w.node(g.node).Transport(&g.w.View().Desired.Functions[g.w.function].Live.Manifest).RoundTrip(r)
	if err != nil {
		g.Fatal(err)
	}
	return resp
}

// want checks the status of a request and that its body contains a text. It returns the body and the headers.
func (g guest) want(method, target, body string, status int, text string, header ...string) (string, http.Header) {
	g.Helper()
	resp := g.send(method, target, strings.NewReader(body), header...)
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status || !bytes.Contains(got, []byte(text)) {
		g.Errorf("%s %s %q: %d %.200q, %v; want %d %.80q", method, target, header, resp.StatusCode, got, err, status, text)
	}
	return string(got), resp.Header
}

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%.200q: %v", text, err)
	}
	return v
}

// noise returns data in which no chunk equals another.
func noise(seed byte, size int) string {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return string(data)
}

func md5Of(data string) string { return fmt.Sprintf("%x", md5.Sum([]byte(data))) }

// unsized hides the length of a body.
func unsized(data string) io.Reader { return io.MultiReader(strings.NewReader(data)) }

// readerFunc is a body that does something when it is reached.
type readerFunc func() error

func (f readerFunc) Read([]byte) (int, error) { return 0, cmp.Or(f(), io.EOF) }
