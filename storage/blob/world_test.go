package blob_test

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// world is a cluster whose nodes run only the storage. They share one View with one function, which may run in the EU.
type world struct {
	*storagetest.Cluster
	t        *testing.T
	function string
	s3       map[string]blob.S3Config
	nodes    sync.Map // by ID: its latest *member

	cutResponses atomic.Int64 // if not zero, the responses to blob calls end after so many bytes
	loseResponse atomic.Pointer[func(*http.Request) bool]
	sendChunks   atomic.Pointer[func(http.RoundTripper, *http.Request) (*http.Response, error)]
}

type member struct {
	*blob.Service
	state *storagetest.Node
}

const chunk = store.BlobChunkBytes

// newWorld declares the store "files", and makes the first node the primary. Nodes are named for their regions.
func newWorld(t *testing.T, files perigee.BlobStore, s3 map[string]blob.S3Config, nodes ...perigee.NodeID) *world {
	w := &world{t: t, function: fmt.Sprint("shop-", rand.Uint32()), s3: s3}
	w.Cluster = storagetest.New(t, perigee.Manifest{
		Name: w.function, Blobs: map[string]perigee.BlobStore{"files": files}, Placement: perigee.Policy{Residency: []string{"eu"}},
	}, nodes...)
	w.Logger, w.Send = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})), w.send
	for _, id := range nodes {
		w.start(id)
	}
	w.must(w.node(nodes[0]).state.Groups.Found(t.Context(), w.function))
	return w
}

func (w *world) start(id perigee.NodeID) {
	m := &member{}
	m.state = w.Start(id, func(groups *group.Service) func() {
		m.Service = blob.New(blob.Config{Groups: groups, Self: viewtest.Claims(id), View: w.View, Full: w.CheckSpace, S3: w.s3, Lease: 300 * time.Millisecond, Logger: w.Logger})
		return nil
	})
	w.nodes.Store(id, m)
}

func (w *world) node(id perigee.NodeID) *member {
	m, _ := w.nodes.Load(id)
	return m.(*member)
}

func (w *world) send(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if send := w.sendChunks.Load(); send != nil && strings.HasPrefix(r.URL.Path, "/blob-chunks/") {
		return (*send)(next, r)
	}
	resp, err := next.RoundTrip(r)
	if lose := w.loseResponse.Load(); err == nil && lose != nil && (*lose)(r) {
		resp.Body.Close()
		return nil, errors.New("the response was lost")
	}
	if limit := w.cutResponses.Load(); err == nil && limit > 0 && strings.HasPrefix(r.URL.Path, "/blobs/") {
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.LimitReader(resp.Body, limit), resp.Body}
	}
	return resp, err
}

// revised returns the function with a changed manifest.
func (w *world) revised(f func(*perigee.Manifest)) *perigee.Function {
	m := w.View().Desired.Functions[w.function].Live.Manifest
	m.Blobs = maps.Clone(m.Blobs)
	f(&m)
	return &perigee.Function{Name: w.function, Live: &perigee.Revision{Manifest: m}}
}

func (w *world) deploy(fn *perigee.Function) {
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions = map[string]*perigee.Function{fn.Name: fn} })
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) primary() perigee.NodeID { return group.LatestPrimary(w.View(), w.function).Node }

// counters returns the primary's description of the store, or nil.
func (w *world) counters() (s *store.BlobStore) {
	g := w.node(w.primary()).state.Groups.ReplicaOf(w.View(), w.function)
	w.must(g.View(func(tx *store.Tx) error { s = tx.BlobStore("files"); return nil }))
	return s
}

func (w *world) store(id perigee.NodeID) blob.Store { return w.node(id).Open(w.function, "files", nil) }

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
