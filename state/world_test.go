package state

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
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
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/placement"
)

// world is a cluster whose nodes have nothing but state. All see the same records at once.
type world struct {
	t    testing.TB
	dir  string
	mu   sync.Mutex // guards what follows
	view *perigee.View
	node map[perigee.NodeID]*Service
	cut  map[perigee.NodeID]bool // can't be reached, and reaches nobody
	full map[perigee.NodeID]bool

	rollout  atomic.Pointer[placement.Rollout]
	watchers []chan struct{}
}

const function = "shop"

// newWorld starts nodes, named for their regions, and a function with the bucket cart that may run in the EU.
func newWorld(t testing.TB, buckets map[string]perigee.Bucket, nodes ...perigee.NodeID) *world {
	w := &world{t: t, dir: t.TempDir(), node: map[perigee.NodeID]*Service{}, cut: map[perigee.NodeID]bool{}, full: map[perigee.NodeID]bool{}}
	fn := &perigee.Function{Name: function, Live: &perigee.Revision{Manifest: perigee.Manifest{
		Name: function, State: buckets, Placement: perigee.Policy{Residency: []string{"eu"}},
	}}}
	w.view = &perigee.View{
		Desired:  &perigee.Desired{Functions: map[string]*perigee.Function{function: fn}, Regions: perigee.BuiltinRegions(), Homes: map[string][]*perigee.Home{}, Revoked: map[perigee.NodeID]bool{}},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
	}
	for _, id := range nodes {
		w.view.Observed.Nodes[id] = &perigee.Peer{NodeClaims: claims(id), State: perigee.NodeAlive}
	}
	for _, id := range nodes {
		w.start(id)
	}
	return w
}

func claims(id perigee.NodeID) perigee.NodeClaims {
	region, _, _ := strings.Cut(string(id), "-")
	return perigee.NodeClaims{ID: id, Region: perigee.Region(region)}
}

type peerKey struct{}

// start starts a node on its directory.
func (w *world) start(id perigee.NodeID) *Service {
	s := New(Config{
		Dir: filepath.Join(w.dir, string(id)), Socket: filepath.Join(w.dir, string(id)+".sock"), Self: claims(id), View: w.View,
		Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
		Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
			c, ok := r.Context().Value(peerKey{}).(perigee.NodeClaims)
			return c, ok
		},
		Rollout: func(*perigee.View, *perigee.Function) *placement.Rollout { return w.rollout.Load() },
		Watch:   func(ctx context.Context) <-chan struct{} { return w.watch(ctx) },
		Control: func(to perigee.NodeID) http.RoundTripper { return link{w, id, to} },
		Bulk:    func(to perigee.NodeID) http.RoundTripper { return link{w, id, to} },
		Claim: func(_ context.Context, function string, number uint64, standby perigee.NodeID) error {
			w.claim(function, &perigee.Home{Node: id, Number: number, Standby: standby, Since: time.Now()})
			return nil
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
	w.t.Cleanup(s.Close)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.node[id] = s
	return s
}

func (w *world) View() *perigee.View {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view
}

// change replaces the View.
func (w *world) change(f func(*perigee.Desired, *perigee.Observed)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d, o := *w.view.Desired, *w.view.Observed
	d.Homes, d.Revoked, o.Nodes = maps.Clone(d.Homes), maps.Clone(d.Revoked), maps.Clone(o.Nodes)
	f(&d, &o)
	w.view = &perigee.View{Desired: &d, Observed: &o}
	for _, c := range w.watchers {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

func (w *world) watch(context.Context) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := make(chan struct{}, 1)
	w.watchers = append(w.watchers, c)
	return c
}

// run has all nodes follow the records until stop is called, or the test ends.
func (w *world) run() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for _, s := range w.node {
		all.Go(func() { _ = s.Run(ctx) })
	}
	stop = func() { cancel(); all.Wait() }
	w.t.Cleanup(stop)
	return stop
}

// until waits for a condition.
func (w *world) until(what string, f func() bool) {
	w.t.Helper()
	poll.Until(w.t, what, f)
}

func (w *world) claim(function string, h *perigee.Home) {
	w.change(func(d *perigee.Desired, _ *perigee.Observed) {
		list := slices.DeleteFunc(slices.Clone(d.Homes[function]), func(o *perigee.Home) bool { return o.Node == h.Node })
		d.Homes[function] = append(list, h)
		slices.SortStableFunc(d.Homes[function], func(a, b *perigee.Home) int {
			return cmp.Or(cmp.Compare(b.Number, a.Number), cmp.Compare(a.Node, b.Node))
		})
	})
}

// link is the way from one node to another.
type link struct {
	w        *world
	from, to perigee.NodeID
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	l.w.mu.Lock()
	to, cut := l.w.node[l.to], l.w.cut[l.from] || l.w.cut[l.to]
	l.w.mu.Unlock()
	if cut || to == nil {
		return nil, fmt.Errorf("%s is silent", l.to)
	}
	mux := http.NewServeMux()
	to.Handle(mux)
	in := httptest.NewRequestWithContext(context.WithValue(r.Context(), peerKey{}, claims(l.from)), r.Method, r.URL.RequestURI(), r.Body)
	in.Header, in.ContentLength = r.Header, r.ContentLength
	out := httptest.NewRecorder()
	mux.ServeHTTP(out, in)
	return out.Result(), nil
}

// ask sends a guest's request from a node and returns its status and body.
func (w *world) ask(from perigee.NodeID, method, url, body string, header ...string) (int, string, http.Header) {
	w.t.Helper()
	r := httptest.NewRequestWithContext(w.t.Context(), method, "http://"+url, strings.NewReader(body))
	r.RequestURI = ""
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Add(header[i], header[i+1])
	}
	w.mu.Lock()
	s := w.node[from]
	w.mu.Unlock()
	resp, err := s.Transport(function, w.View().Desired.Functions[function].Live.Manifest.State, http.DefaultTransport).RoundTrip(r)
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
