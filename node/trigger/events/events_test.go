package events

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
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

// world is a function with triggers, on a node that stores its state on disk.
type world struct {
	t     testing.TB
	state *storagetest.Node
	queue *queue.Runner // the queue runner that start last created
	got   chan string   // the events that the function received: kind, subject, id

	mu   sync.Mutex // guards view
	view *perigee.View

	forgetful atomic.Bool // recording progress fails
}

func newWorld(t testing.TB, on ...perigee.Trigger) *world {
	w := &world{t: t, got: make(chan string, 10_000)}
	fn := &perigee.Function{Name: "digest", Head: perigee.Digest{1}, Live: &perigee.Revision{ID: "r1", Manifest: perigee.Manifest{
		Name: "digest", On: on, State: map[string]perigee.Bucket{"cart": {}},
	}}}
	w.view = &perigee.View{
		Desired: &perigee.Desired{
			Functions: map[string]*perigee.Function{"digest": fn}, Regions: perigee.BuiltinRegions(),
			Primaries: map[string][]*perigee.Primary{"digest": {{Node: "a", Number: 1}}},
		},
		Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
	}
	dir := t.TempDir()
	w.state = storagetest.Open(group.Config{
		Dir: filepath.Join(dir, "buckets"), Socket: filepath.Join(dir, "sock"), Self: perigee.NodeClaims{ID: "a"}, View: w.View,
		Full: func() error { return nil }, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	t.Cleanup(w.state.Close)
	return w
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
	d.Functions, o.Nodes = maps.Clone(d.Functions), maps.Clone(o.Nodes)
	f(&d, &o)
	w.view = &perigee.View{Desired: &d, Observed: &o}
}

func (w *world) died(id perigee.NodeID, state perigee.NodeState, start uint64) {
	w.change(func(_ *perigee.Desired, o *perigee.Observed) {
		o.Nodes[id] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id}, Row: perigee.Row{Incarnation: start}, State: state}
	})
}

// start runs the node's process until stop is called or the test ends.
func (w *world) start() (r *Runner, stop func()) {
	logger := slog.New(slog.NewTextHandler(w.t.Output(), nil))
	watch, resting := func(context.Context) <-chan struct{} { return nil }, func() bool { return false }
	w.queue = queue.New(queue.Config{
		Self: "a", View: w.View, Watch: watch, Resting: resting, State: w.state, Logger: logger,
		Serve: func(_ http.ResponseWriter, r *http.Request, _, path string) {
			w.got <- strings.Join([]string{perigee.TriggerFrom(r.Context()), path, r.Header.Get("Ce-Subject")}, " ")
		},
	})
	r = New(Config{
		Self: "a", View: w.View, Watch: watch, Resting: resting, Written: w.state.Written, Send: w.queue.Send, Logger: logger,
		Bucket: func(function, bucket string) kv.Bucket {
			return func(r *http.Request) (*http.Response, error) {
				if r.Method == http.MethodPut && w.forgetful.Load() {
					return &http.Response{StatusCode: 503, Body: http.NoBody}, errors.New("no room")
				}
				return w.state.Do(function, bucket, r)
			}
		},
	})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = w.queue.Run(ctx) })
	running.Go(func() { _ = r.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	w.t.Cleanup(stop)
	return r, stop
}

func (w *world) put(key, trigger string) {
	w.t.Helper()
	r := httptest.NewRequestWithContext(perigee.WithTrigger(w.t.Context(), trigger), http.MethodPut, "http://cart.state.internal/"+key, strings.NewReader("v"))
	resp, err := w.state.TransportFor(&perigee.Manifest{Name: "digest", State: map[string]perigee.Bucket{"cart": {}}}, nil).RoundTrip(r)
	if err != nil || resp.StatusCode != http.StatusNoContent {
		w.t.Fatalf("put %s: %v, %v", key, resp, err)
	}
}

// want waits for the next event that the function receives.
func (w *world) want(what string) {
	w.t.Helper()
	select {
	case got := <-w.got:
		if got != what {
			w.t.Errorf("told %q, want %q", got, what)
		}
	case <-time.After(time.Minute):
		w.t.Fatalf("not told in a minute: %s", what)
	}
}

// awaitEmptyQueues waits until every delivery is recorded. A stop before that would rightly repeat the delivery.
func (w *world) awaitEmptyQueues() {
	w.t.Helper()
	busy := func(s admin.QueueStatus) bool { return s.Waiting > 0 || s.Trouble != "" }
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) { // poll interval
		queues := w.queue.List(w.t.Context(), w.View().Desired.Functions["digest"])
		if !slices.ContainsFunc(queues, busy) {
			return
		}
		if time.Since(began) > time.Minute {
			w.t.Fatalf("messages are left after a minute: %+v", queues)
		}
	}
}

// awaitNodeDiedCursor waits until the trigger for dead nodes has stored its first cursor. A node that dies before that
// counts as having died before the trigger was added.
func (w *world) awaitNodeDiedCursor() {
	w.t.Helper()
	r := New(Config{Self: "a", View: w.View, Resting: func() bool { return false }, Bucket: w.state.Bucket})
	for j := range r.assignedSubscriptions() {
		if j.trigger.Event == perigee.EventNodeDied {
			poll.Until(w.t, "the trigger for dead nodes has a cursor", func() bool {
				cursor, err := r.readCursor(w.t.Context(), j)
				return err == nil && cursor.position != ""
			})
		}
	}
}

// The node is restarted, and also dies between delivering an event and recording it.
func TestEventsAreDeliveredOnceAcrossRestarts(t *testing.T) {
	w := newWorld(t, perigee.Trigger{State: "cart", Path: "/changed"}, perigee.Trigger{Event: perigee.EventDeploy, Path: "/deployed"},
		perigee.Trigger{Event: perigee.EventNodeDied, Path: "/died"})
	w.died("old", perigee.NodeDead, 1) // before any trigger existed
	w.change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.Functions["other"] = &perigee.Function{Name: "other", Live: &perigee.Revision{Manifest: perigee.Manifest{Name: "other"}}}
	})
	w.put("a", "")
	_, stop := w.start()
	first := map[string]bool{}
	for range 2 {
		first[<-w.got] = true
	}
	if !first["event /deployed digest"] || !first["state /changed a"] {
		t.Errorf("told first: %v", first)
	}
	w.put("b", "queue")
	w.want("state /changed b")
	w.put("echo", perigee.TriggerState) // the function makes such a write when it handles a change
	w.change(func(d *perigee.Desired, _ *perigee.Observed) {
		fn := *d.Functions["other"]
		fn.Head = perigee.Digest{2}
		d.Functions["other"] = &fn
	})
	w.want("event /deployed other")

	w.awaitNodeDiedCursor()
	w.forgetful.Store(true)
	w.died("b", perigee.NodeDead, 7)
	w.want("event /died b")
	w.awaitEmptyQueues()
	stop()
	w.forgetful.Store(false)
	_, stop = w.start()
	w.put("c", "")
	w.want("state /changed c")
	w.died("b", perigee.NodeAlive, 8)
	time.Sleep(2 * pollInterval) // a poll may miss that the node was alive, but its new start time also shows it
	w.died("b", perigee.NodeDead, 8)
	w.want("event /died b")
	w.awaitEmptyQueues()
	stop()
	if len(w.got) > 0 {
		t.Errorf("told twice: %s", <-w.got)
	}
}

// Each key must be reported with its last write.
func TestBucketTriggerReportsEveryChangedKeyOfLargeBacklog(t *testing.T) {
	w := newWorld(t, perigee.Trigger{State: "cart"})
	const keys = 1020 // more than a page
	var writers sync.WaitGroup
	for part := range 30 {
		writers.Go(func() {
			for i := range keys / 30 {
				w.put(fmt.Sprintf("%d-%d", part, i), "")
			}
		})
	}
	writers.Wait()
	w.start()
	told := map[string]int{}
	for range keys {
		select {
		case what := <-w.got:
			told[what]++
		case <-time.After(time.Minute):
			t.Fatalf("%d of %d keys were told of", len(told), keys)
		}
	}
	if len(told) != keys {
		t.Errorf("%d of %d keys were told of", len(told), keys)
	}
}
