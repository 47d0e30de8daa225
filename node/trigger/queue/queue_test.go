package queue

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/queueformat"
	"github.com/perigee-edge/perigee/storage/store"
)

// world is a function with triggers, on a node that stores its state on disk.
type world struct {
	socket string // connects two processes; fake time cannot advance while it is open
	t      testing.TB
	state  *storagetest.Node
	dir    string

	full      atomic.Bool
	upgrading atomic.Bool // the previous process is still running
	resting   atomic.Bool // another process has taken over
	changed   chan struct{}

	mu    sync.Mutex // guards the fields below
	view  *perigee.View
	serve http.HandlerFunc // the function
}

func newWorld(t testing.TB, serve http.HandlerFunc, on ...perigee.Trigger) *world {
	w := &world{t: t, dir: t.TempDir(), serve: serve, changed: make(chan struct{}, 1), view: viewOf(on...)}
	w.open()
	return w
}

func viewOf(on ...perigee.Trigger) *perigee.View {
	fn := &perigee.Function{Name: "digest", Live: &perigee.Revision{Manifest: perigee.Manifest{Name: "digest", On: on}}}
	return &perigee.View{
		Desired: &perigee.Desired{
			Functions: map[string]*perigee.Function{"digest": fn}, Regions: perigee.BuiltinRegions(),
			Primaries: map[string][]*perigee.Primary{"digest": {{Node: "a", Number: 1}}},
		},
		Observed: &perigee.Observed{},
	}
}

func (w *world) View() *perigee.View {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.view
}

// deploy replaces the function's triggers.
func (w *world) deploy(on ...perigee.Trigger) {
	w.mu.Lock()
	w.view = viewOf(on...)
	w.mu.Unlock()
	w.changed <- struct{}{}
}

// open starts the node's state service.
func (w *world) open() {
	w.state = storagetest.Open(group.Config{
		Dir: filepath.Join(w.dir, "buckets"), Socket: w.socket, Self: perigee.NodeClaims{ID: "a"}, View: w.View,
		Upgrading: w.upgrading.Load,
		Full: func() error {
			if w.full.Load() {
				return errors.New("no room")
			}
			return nil
		},
		Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
	})
	w.t.Cleanup(w.state.Close)
}

// runner returns a Runner without starting it.
func (w *world) runner() *Runner {
	return New(Config{
		Self: "a", View: w.View, Watch: func(context.Context) <-chan struct{} { return w.changed }, Resting: w.resting.Load, State: w.state,
		Serve: func(out http.ResponseWriter, r *http.Request, _, _ string) {
			w.mu.Lock()
			serve := w.serve
			w.mu.Unlock()
			serve(out, r)
		},
		Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil)),
	})
}

// start returns a Runner that runs until stop is called or the test ends.
func (w *world) start() (r *Runner, stop func()) {
	r = w.runner()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = r.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	w.t.Cleanup(stop)
	return r, stop
}

// post sends a message as the function would, and returns the response.
func (w *world) post(r *Runner, url, body string, header http.Header) (status int, text string) {
	w.t.Helper()
	in := httptest.NewRequestWithContext(w.t.Context(), http.MethodPost, url, strings.NewReader(body))
	maps.Copy(in.Header, header)
	resp, err := r.RevisionTransport(&perigee.Revision{Manifest: w.View().Desired.Functions["digest"].Live.Manifest}, http.DefaultTransport).RoundTrip(in)
	if err != nil {
		w.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b)
}

// until waits for a condition.
func until(t testing.TB, what string, f func() bool) {
	t.Helper()
	poll.Within(t, 5*time.Minute, what, f)
}

// A message arrives with its sender's attributes. It is redelivered if the function rejects it, and delivered once if
// it was sent twice.
func TestRejectedMessageIsRedeliveredAndDuplicateIsDeliveredOnce(t *testing.T) {
	type seen struct{ path, body, id, try, kind, contentType string }
	got := make(chan seen, 10)
	w := newWorld(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		h := r.Header
		got <- seen{r.URL.Path, string(b), h.Get("Ce-Id"), h.Get("Ce-Try"), perigee.TriggerFrom(r.Context()), h.Get("Content-Type")}
		if h.Get("Ce-Try") == "1" {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}, perigee.Trigger{Queue: "mail", Path: "/send"}, perigee.Trigger{Cron: "0 0 1 1 *"})
	r, _ := w.start()
	for range 2 {
		if status, text := w.post(r, "http://mail.queue.internal/", "hello", http.Header{"Ce-Id": {"17"}, "Content-Type": {"text/plain"}}); status != http.StatusAccepted {
			t.Fatal(status, text)
		}
	}
	for _, try := range []string{"1", "2"} {
		if m, want := <-got, (seen{"/send", "hello", "17", try, "queue", "text/plain"}); m != want {
			t.Errorf("got %+v, want %+v", m, want)
		}
	}
	if status, text := w.post(r, "http://mail.queue.internal/", "", http.Header{"Ce-Id": {"17"}}); status != http.StatusAccepted {
		t.Fatal(status, text)
	}
	if status, text := w.post(r, "http://mail.queue.internal/?delay=200ms", "later", nil); status != http.StatusAccepted {
		t.Fatal(status, text)
	}
	if m := <-got; m.body != "later" {
		t.Errorf("a message that was sent again came twice: %+v", m)
	}
	for url, want := range map[string]int{"http://sms.queue.internal/": 404, "http://.queue.internal/": 404, "http://mail.other.queue.internal/": 403, "http://mail.queue.internal/?delay=x": 400} {
		if status, text := w.post(r, url, "", nil); status != want {
			t.Errorf("%s: %d %s", url, status, text)
		}
	}
}

// One request carries many messages, and only those that the function names are retried. A message that exhausts its
// attempts is dead-lettered until an operator retries it.
func TestOnlyFailedMessagesOfBatchAreRetriedAndThenDeadLettered(t *testing.T) {
	var mu sync.Mutex // guards the variables below
	var sizes []int
	took, heal := map[string]int{}, false
	w := newWorld(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		list, err := queueformat.ParseBatch(body)
		if err != nil {
			t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		sizes = append(sizes, len(list))
		for _, m := range list {
			if string(m.Body) == `"poison"` && !heal {
				fmt.Fprintf(w, `{"retry":[%q]}`, m.ID)
			} else {
				took[m.ID]++
			}
		}
	}, perigee.Trigger{Queue: "mail", Batch: 10, Retry: 1})
	r := w.runner() // not started yet
	status, text := w.post(r, "http://mail.queue.internal/", `[{"id":"1","data":"a"},{"id":"2","data":"poison"},{"id":"3","data":"b"}]`, http.Header{"Content-Type": {queueformat.BatchType}})
	if status != http.StatusAccepted {
		t.Fatal(status, text)
	}
	fn := w.View().Desired.Functions["digest"]
	if list := r.List(t.Context(), fn); len(list) != 1 || list[0].Waiting != 3 || list[0].Oldest == nil || list[0].Trouble != "" {
		t.Errorf("before: %+v", list)
	}
	r, _ = w.start()
	until(t, "one is dead", func() bool { list := r.List(t.Context(), fn); return list[0].Dead == 1 && list[0].Waiting == 0 })
	if list, err := r.Peek(t.Context(), "digest", queueformat.Dead("mail"), 10); err != nil || len(list) != 1 || list[0].ID != "2" || list[0].Tries != 2 || *list[0].Text != `"poison"` {
		t.Errorf("dead: %+v, %v", list, err)
	}
	until(t, "the operator hears of it", func() bool {
		list := r.Worries()
		return len(list) == 1 && strings.Contains(list[0], "`perigee queue peek digest mail --dead`")
	})
	mu.Lock()
	if !slices.Equal(sizes, []int{3, 1}) || took["1"] != 1 || took["3"] != 1 {
		t.Errorf("requests had %v messages, taken were %v", sizes, took)
	}
	heal = true
	mu.Unlock()
	if n, err := r.Retry(t.Context(), "digest", "mail", []string{"2"}); n != 1 || err != nil {
		t.Errorf("retry: %d, %v", n, err)
	}
	until(t, "it is taken", func() bool { return r.List(t.Context(), fn)[0].Waiting == 0 })
	if list := r.Worries(); len(list) != 0 {
		t.Errorf("worries after all: %q", list)
	}
	if mu.Lock(); took["2"] != 1 {
		t.Errorf("taken were %v", took)
	}
	mu.Unlock()
	if status, text := w.post(r, "http://mail.queue.internal/?delay=1h", "x", nil); status != http.StatusAccepted {
		t.Fatal(status, text)
	}
	if n, err := r.Purge(t.Context(), "digest", "mail", nil); n != 1 || err != nil {
		t.Errorf("purge: %d, %v", n, err)
	}
	if list := r.List(t.Context(), fn); list[0].Waiting+list[0].Dead != 0 {
		t.Errorf("after all: %+v", list)
	}
}

func TestFullDiskRefusesNewMessagesButDeliversStoredOnes(t *testing.T) {
	took := make(chan string, 10)
	w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) { took <- r.Header.Get("Ce-Id") }, perigee.Trigger{Queue: "mail"})
	r := w.runner()
	if status, text := w.post(r, "http://mail.queue.internal/", "x", http.Header{"Ce-Id": {"1"}}); status != http.StatusAccepted {
		t.Fatal(status, text)
	}
	w.full.Store(true)
	if status, text := w.post(r, "http://mail.queue.internal/", "x", http.Header{"Ce-Id": {"2"}}); status != http.StatusInsufficientStorage || !strings.Contains(text, "no room") {
		t.Error(status, text)
	}
	w.start()
	if id := <-took; id != "1" {
		t.Errorf("got message %s", id)
	}
	until(t, "it is gone", func() bool { return r.List(t.Context(), w.View().Desired.Functions["digest"])[0].Waiting == 0 })
}

func TestExternalSendRequiresQueueKey(t *testing.T) {
	took := make(chan string, 10)
	w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) { took <- r.Header.Get("Ce-Id") },
		perigee.Trigger{Queue: "mail", Key: queueformat.DigestOf("old") + " " + queueformat.DigestOf("new")}, perigee.Trigger{Queue: "own"})
	r, _ := w.start()
	ask := func(name, authorization string) int {
		in := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader("x"))
		in.Header.Set("Authorization", authorization)
		in.Header.Set("Ce-Id", authorization)
		resp := r.AcceptKey(in, "digest", name)
		if resp == nil {
			return 0
		}
		return resp.StatusCode
	}
	for _, c := range []struct {
		name, authorization string
		want                int
	}{{"mail", "Bearer new", 202}, {"mail", "", 401}, {"mail", "Bearer " + queueformat.DigestOf("new"), 401}, {"own", "Bearer new", 0}, {"other", "Bearer new", 0}} {
		if got := ask(c.name, c.authorization); got != c.want {
			t.Errorf("%s with %q: %d, want %d", c.name, c.authorization, got, c.want)
		}
	}
	if id := <-took; id != "Bearer new" {
		t.Errorf("got %s", id)
	}
}

// A new process takes over while the old one still has deliveries in flight. It delivers new messages
// immediately, and the rest after the old process has exited.
func TestUpgradeDeliversEachMessageOnce(t *testing.T) {
	var mu sync.Mutex // guards took
	took := map[string]int{}
	begun, slow := make(chan struct{}, 1000), make(chan struct{})
	old := newWorld(t, func(_ http.ResponseWriter, r *http.Request) {
		id := r.Header.Get("Ce-Id")
		if begun <- struct{}{}; id != "new" {
			<-slow
		}
		mu.Lock()
		defer mu.Unlock()
		took[id]++
	}, perigee.Trigger{Queue: "mail"})
	old.state.Close()
	old.socket = filepath.Join(old.dir, "sock")
	old.open()
	r, stop := old.start()
	var list []Message
	for i := range 100 {
		list = append(list, Message{ID: fmt.Sprint(i)})
	}
	if err := r.Send(t.Context(), "digest", "mail", list...); err != nil {
		t.Fatal(err)
	}
	for range defaultConcurrency {
		<-begun
	}
	old.resting.Store(true)
	old.state.Groups.Release()

	next := &world{t: t, dir: old.dir, socket: old.socket, view: old.View(), serve: old.serve}
	next.upgrading.Store(true)
	next.open()
	r, _ = next.start()
	fn := next.View().Desired.Functions["digest"]
	until(t, "the new process has seen what waits", func() bool { return r.List(t.Context(), fn)[0].Waiting == 100 })
	time.Sleep(2 * pollInterval) // gives it time to deliver them wrongly
	if err := r.Send(t.Context(), "digest", "mail", Message{ID: "new"}); err != nil {
		t.Fatal(err)
	}
	until(t, "what is new comes", func() bool { mu.Lock(); defer mu.Unlock(); return took["new"] == 1 })
	close(slow)
	until(t, "what was under way is done", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(took) == defaultConcurrency+1 && r.List(t.Context(), fn)[0].Waiting == 100-defaultConcurrency
	})
	stop()
	next.upgrading.Store(false)
	until(t, "all is done", func() bool { return r.List(t.Context(), fn)[0].Waiting == 0 })
	mu.Lock()
	defer mu.Unlock()
	for id, n := range took {
		if n != 1 {
			t.Errorf("message %s came %d times", id, n)
		}
	}
	if len(took) != 101 {
		t.Errorf("%d messages came", len(took))
	}
}

// A deploy changes a trigger, or removes and restores it. Messages in flight are not sent twice, and the others follow
// the new trigger.
func TestRedeployDoesNotDuplicateMessages(t *testing.T) {
	var mu sync.Mutex // guards took
	took := map[string][]string{}
	sent, slow := make(chan struct{}, 100), make(chan struct{})
	w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) {
		sent <- struct{}{}
		<-slow
		mu.Lock()
		defer mu.Unlock()
		took[r.URL.Path] = append(took[r.URL.Path], r.Header.Get("Ce-Id"))
	}, perigee.Trigger{Queue: "mail", Path: "/old"})
	r, _ := w.start()
	send := func(from, to int) {
		var list []Message
		for i := from; i < to; i++ {
			list = append(list, Message{ID: fmt.Sprint(i)})
		}
		if err := r.Send(t.Context(), "digest", "mail", list...); err != nil {
			t.Fatal(err)
		}
	}
	send(0, defaultConcurrency)
	for range defaultConcurrency {
		<-sent
	}
	w.deploy(perigee.Trigger{Queue: "mail", Path: "/new", Retry: 3})
	w.deploy(perigee.Trigger{Queue: "other"})
	w.deploy(perigee.Trigger{Queue: "other"}) // shows that the previous deploy was seen
	send(defaultConcurrency, 2*defaultConcurrency)
	w.deploy(perigee.Trigger{Queue: "mail", Path: "/new"})
	close(slow)
	until(t, "all is done", func() bool { return r.List(t.Context(), w.View().Desired.Functions["digest"])[0].Waiting == 0 })
	mu.Lock()
	defer mu.Unlock()
	if len(took["/old"]) != defaultConcurrency || len(took["/new"]) != defaultConcurrency || len(took) != 2 {
		t.Errorf("took %v", took)
	}
}

// The primary's clock jumps by an hour. Messages without a delay still arrive immediately, and delayed ones are at most
// an hour late.
func TestClockJumpDoesNotPostponeMessagesSentWithoutDelay(t *testing.T) {
	// The NATS client keeps timers in a global sync.Pool, and a timer must not cross the boundary of a synctest bubble.
	// Two garbage collections empty the pool.
	emptyPools := func() {
		runtime.GC()
		runtime.GC()
	}
	emptyPools()
	defer emptyPools()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var mu sync.Mutex // guards came
		came := map[string]time.Duration{}
		w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			came[queueformat.DecodeAttribute(r.Header.Get("Ce-Id"))] = time.Since(began)
		}, perigee.Trigger{Queue: "mail"})
		var list []*store.Entry
		for id, m := range map[string]queueformat.Message{
			"set back":             {Sent: began.Add(time.Hour)},
			"set forward":          {Sent: began.Add(-time.Hour)},
			"set back, delayed":    {Sent: began.Add(time.Hour), Due: began.Add(time.Hour + time.Minute)},
			"set forward, delayed": {Sent: began.Add(-time.Hour), Due: began.Add(time.Minute - time.Hour)},
		} {
			m.ID = id
			value, err := m.Encode()
			if err != nil {
				t.Fatal(err)
			}
			list = append(list, &store.Entry{Key: m.Key("mail"), Value: value})
		}
		if err := w.state.Post(t.Context(), "digest", list); err != nil {
			t.Fatal(err)
		}
		w.start()
		time.Sleep(2 * time.Hour)
		mu.Lock()
		defer mu.Unlock()
		for id, at := range came {
			if late := id == "set back, delayed"; late != (at > time.Second) || at > time.Hour+2*time.Minute {
				t.Errorf("%s: after %v", id, at)
			}
		}
		if len(came) != len(list) {
			t.Errorf("came: %v", came)
		}
	})
}
