package plainserver

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

// departure is what the model sees of a route of testdata/signal whose client leaves.
type departure struct {
	route  string
	notes  string
	closed bool // the call to the model ends; it may also do so if this is false
}

var (
	// explicitSignal applies to every runtime without a Wrangler file.
	explicitSignal = []departure{
		{"chat", "token", true},
		{"stores", "token", true},
		{"background", "token", true},
		{"waits", "AbortError", true},
		{"listens", "AbortError", false},
		{"forwards", "left, written", false},
		{"completes", "aborted: false", false},
		{"object", "token", true},
		{"calls", "token", true},
	}

	// endedCalls applies where an instance serves one request at a time.
	endedCalls = []departure{
		{"listens", "AbortError", true},
		{"ignores", "", true},
		{"retries", "left", true},
		{"forgets", "token", true},
	}
)

func TestRequestSignalAbortsWhenTheClientLeaves(t *testing.T) {
	need.Long(t)
	model := startModel(t)
	cluster := startNode(t)

	const (
		worker = `source = "worker.mjs"
state.drafts.binding = "KV"
sql.main.binding = "DB"
objects.Room.bindings = ["ROOMS"]
env.CALLEE = "` + callee + `"
`
		events      = `"compatibility_date": "2026-12-01"`
		passthrough = events + `, "compatibility_flags": ["request_signal_passthrough"]`
	)
	inherited := []departure{{"chat", "token", true}, {"forwards", "canceledleft, ", true}}
	for _, c := range []struct {
		name, manifest, wrangler string
		want                     []departure
	}{
		{name: callee, manifest: worker, want: append(endedCalls, explicitSignal...)},
		{name: "shared", manifest: worker + `isolation = "shared"`, want: append(endedCalls, explicitSignal...)},
		{name: "single", manifest: worker + `isolation = "single"`, want: explicitSignal},
		{name: "v8", manifest: worker + `runtime = "v8"`, want: explicitSignal},
		{name: "small", manifest: `source = "small.mjs"`, want: []departure{{"waits", "AbortError", true}}},
		{name: "events", manifest: worker, wrangler: events, want: []departure{{"listens", "AbortError", true}, {"forwards", "left, written", false}}},
		{name: "passthrough", manifest: worker, wrangler: passthrough, want: inherited},
		{name: "v8-passthrough", manifest: worker + `runtime = "v8"`, wrangler: passthrough, want: inherited},
	} {
		t.Run(c.name, func(t *testing.T) {
			if strings.HasPrefix(c.name, "v8") {
				need.Tool(t, "workerd")
			}
			s := &server{t: t, cluster: cluster, origin: &origin{Server: model.Server}}
			dir := s.copyProject("signal")
			if c.wrangler != "" {
				s.must(os.WriteFile(filepath.Join(dir, "wrangler.json"), []byte(`{"main": "worker.mjs", `+c.wrangler+`}`), 0o600))
			}
			s.deploy(dir, c.manifest)

			for i, want := range c.want {
				s.checkDeparture(model, fmt.Sprint(c.name, "-", want.route, "-", i), want)
			}
		})
	}
}

func (s *server) checkDeparture(m *model, id string, want departure) {
	ctx, leave := context.WithTimeout(s.t.Context(), patience)
	defer leave()
	m.update(id, func(c *chat) { c.leave = leave })

	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url+"/"+want.route+"/"+id, nil)
	s.must(err)
	if resp, err := s.client.Do(r); err == nil {
		first := make([]byte, len("token"))
		_, err := io.ReadFull(resp.Body, first)
		if err != nil || string(first) != "token" {
			s.t.Errorf("%s: status %d, %q, %v", id, resp.StatusCode, first, err)
		}
		resp.Body.Close()
	}
	leave()

	// The function's timeout would end the call too, so the test waits for less than that.
	poll.NoError(s.t, patience/2, id, func() (err error) {
		m.update(id, func(c *chat) {
			isOpen := want.closed && !c.closed
			if c.notes != want.notes || isOpen || c.calls > 1 {
				err = fmt.Errorf("notes %q, %d calls, closed: %t; want %+v", c.notes, c.calls, c.closed, want)
			}
		})
		return err
	})
	m.update(id, func(c *chat) { c.isOver = true })
}

// model serves the paths /KIND/ID:
//
//	stream  sends one token, and then nothing
//	slow    makes the client leave, and does not respond
//	write   makes the client leave, and responds after the first note
//	note    records the request's body
type model struct {
	*httptest.Server

	mu    sync.Mutex // guards chats and their fields
	chats map[string]*chat
}

type chat struct {
	leave          context.CancelFunc
	notes          string
	calls          int
	closed, isOver bool
}

func startModel(t *testing.T) *model {
	m := &model{chats: map[string]*chat{}}
	m.Server = httptest.NewServer(m)
	t.Cleanup(m.Close)
	return m
}

func (m *model) update(id string, change func(*chat)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.chats[id] = cmp.Or(m.chats[id], &chat{leave: func() {}})
	change(m.chats[id])
}

func (m *model) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	kind, id, _ := strings.Cut(r.URL.Path[1:], "/")
	body, _ := io.ReadAll(r.Body) // a note that is cut off fails the test
	if kind == "note" {
		m.update(id, func(c *chat) { c.notes += string(body) })
		return
	}

	m.update(id, func(c *chat) { c.calls++ })
	if kind == "stream" {
		fmt.Fprint(w, "token")
		w.(http.Flusher).Flush()
	} else {
		m.update(id, func(c *chat) { c.leave() })
	}

	for isDone := false; !isDone; time.Sleep(10 * time.Millisecond) {
		m.update(id, func(c *chat) {
			c.closed = r.Context().Err() != nil
			isAnswered := kind == "write" && strings.HasPrefix(c.notes, "left")
			isDone = c.closed || c.isOver || isAnswered
		})
	}
}
