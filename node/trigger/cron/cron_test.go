package cron

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/kv"
)

// world is a function with schedules, the bucket that records its runs, and the nodes that may trigger them.
type world struct {
	mu       sync.Mutex // guards the fields below
	view     *perigee.View
	keys     map[string]kept
	writes   int
	runs     map[string]int // completed runs, by slot
	late     []time.Duration
	overlaps int
	now      map[string]int // runs in progress, by path

	takes  func() time.Duration
	answer int
	away   bool // the primary is unreachable

	cutOff atomic.Value // the ID of a node that reaches the function, but not the bucket

	runner *Runner // the most recently started runner
}

type kept struct {
	value []byte
	tag   string
}

func newWorld(primary perigee.NodeID, on ...perigee.Trigger) *world {
	fn := &perigee.Function{Name: "digest", Live: &perigee.Revision{Created: time.Now(), Manifest: perigee.Manifest{Name: "digest", On: on}}}
	w := &world{keys: map[string]kept{}, runs: map[string]int{}, now: map[string]int{}, takes: func() time.Duration { return 0 }, answer: 200}
	w.view = &perigee.View{
		Desired: &perigee.Desired{
			Functions: map[string]*perigee.Function{"digest": fn}, Regions: perigee.BuiltinRegions(),
			Primaries: map[string][]*perigee.Primary{"digest": {{Node: primary}}},
		},
		Observed: &perigee.Observed{},
	}
	return w
}

func (w *world) claimPrimary(id perigee.NodeID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d := *w.view.Desired
	d.Primaries = map[string][]*perigee.Primary{"digest": {{Node: id}}}
	w.view = &perigee.View{Desired: &d, Observed: w.view.Observed}
}

// state responds as the bucket's primary would.
func (w *world) state(_, bucket string, r *http.Request) (*http.Response, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := r.Context().Err(); err != nil || bucket != kv.Schedules || w.away {
		return nil, fmt.Errorf("bucket %s: %v", bucket, err)
	}
	key := strings.TrimPrefix(r.URL.Path, "/")
	old, has := w.keys[key]
	resp := &http.Response{StatusCode: 200, Header: http.Header{"Etag": {old.tag}}, Body: http.NoBody}
	switch {
	case key == "":
		var list kv.List
		for k := range w.keys {
			if strings.HasPrefix(k, r.URL.Query().Get("prefix")) {
				list.Keys = append(list.Keys, kv.Listed{Key: k})
			}
		}
		b, _ := json.Marshal(list)
		resp.Body = io.NopCloser(bytes.NewReader(b))
	case r.Method == http.MethodGet && !has:
		resp.StatusCode = http.StatusNotFound
	case r.Method == http.MethodGet:
		resp.Body = io.NopCloser(bytes.NewReader(old.value))
	case r.Method == http.MethodDelete:
		delete(w.keys, key)
	case r.Header.Get("If-None-Match") == "*" && has, r.Header.Get("If-Match") != "" && r.Header.Get("If-Match") != old.tag:
		resp.StatusCode = http.StatusPreconditionFailed
	default:
		value, _ := io.ReadAll(r.Body)
		w.writes++
		w.keys[key] = kept{value, fmt.Sprint(w.writes)}
		resp.Header.Set("Etag", fmt.Sprint(w.writes))
	}
	return resp, nil
}

// serve is the function.
func (w *world) serve(out http.ResponseWriter, r *http.Request, _, path string) {
	slot, err := time.Parse(time.RFC3339, r.Header.Get("Ce-Time"))
	if err != nil || r.Method != http.MethodPost || perigee.TriggerFrom(r.Context()) != perigee.TriggerCron {
		panic(fmt.Sprint("the request is no trigger's: ", r.Header))
	}
	if time.Now().Before(slot) {
		panic("a run is early")
	}
	w.mu.Lock()
	w.late = append(w.late, time.Since(slot))
	w.now[path]++
	if w.now[path] > 1 {
		w.overlaps++
	}
	takes := w.takes()
	w.mu.Unlock()
	var whole bool
	select {
	case <-time.After(takes):
		whole = true
	case <-r.Context().Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.now[path]--
	if whole && w.answer != http.StatusServiceUnavailable {
		w.runs[r.Header.Get("Ce-Time")]++
	}
	out.WriteHeader(w.answer)
}

// start runs a node until the returned function is called.
func (w *world) start(t testing.TB, id perigee.NodeID) (stop func(kill bool)) {
	var dead atomic.Bool
	ctx, cancel := context.WithCancel(context.Background())
	r := New(Config{
		Self: id, Resting: func() bool { return false }, Serve: w.serve, Logger: slog.New(slog.DiscardHandler),
		Bucket: func(function, bucket string) kv.Bucket {
			return func(r *http.Request) (*http.Response, error) {
				if dead.Load() || w.cutOff.Load() == id {
					return nil, errors.New("this node is dead")
				}
				return w.state(function, bucket, r)
			}
		},
		View: func() *perigee.View {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.view
		},
		Watch: func(context.Context) <-chan struct{} { return nil },
	})
	w.mu.Lock()
	w.runner = r
	w.mu.Unlock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = r.Run(ctx) // returns nil
	}()
	return func(kill bool) { dead.Store(kill); cancel(); <-done }
}

// Every few minutes of fake time, one of three nodes is killed, restarted or made the primary.
func TestEachScheduledRunHappensOnceDespiteFailovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []perigee.NodeID{"a", "b", "c"}
		const each = 5 * time.Minute
		slots := 500
		if os.Getenv("PERIGEE_FIGURES") != "" {
			slots = 10_000
		}
		w := newWorld("a", perigee.Trigger{Cron: "*/5 * * * *", Path: "/x"})
		chance, length := rand.New(rand.NewPCG(1, 2)), rand.New(rand.NewPCG(3, 4)) // the second generator is used under w.mu
		w.takes = func() time.Duration { return time.Duration(length.IntN(int(2 * time.Minute))) }
		stop := map[perigee.NodeID]func(bool){}
		for _, id := range nodes {
			stop[id] = w.start(t, id)
		}
		began := time.Now()
		kills := 0
		for end := began.Add(time.Duration(slots) * each); time.Now().Before(end); {
			time.Sleep(time.Duration(chance.IntN(int(20 * time.Minute))))
			id := nodes[chance.IntN(len(nodes))]
			switch what := chance.IntN(3); what {
			case 0:
				w.claimPrimary(id)
			default:
				stop[id](what == 1)
				kills += what % 2
				time.Sleep(time.Duration(chance.IntN(int(time.Minute))))
				stop[id] = w.start(t, id)
			}
		}
		time.Sleep(each)
		for _, id := range nodes {
			stop[id](false)
		}
		missed, twice := 0, 0
		for i := range slots {
			switch n := w.runs[began.Add(time.Duration(i+1)*each).UTC().Format(time.RFC3339)]; n {
			case 0:
				missed++
			default:
				twice += n - 1
			}
		}
		t.Logf("%d kills, %d requests", kills, len(w.late))
		t.Logf("FIGURE cron_missed %d", missed)
		t.Logf("FIGURE cron_twice %d", twice)
		if missed > 0 || twice > 0 || w.overlaps > 0 {
			t.Errorf("of %d slots %d were missed, %d ran twice, %d overlapped", slots, missed, twice, w.overlaps)
		}
		if len(w.keys) > maxStoredRuns+1 {
			t.Errorf("%d runs are kept", len(w.keys))
		}
	})
}

// A run that gets a 503 is retried until the function is available.
func TestScheduledRunThatGets503IsRetriedWithSameID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", perigee.Trigger{Cron: "30 2 * * *"})
		w.answer = http.StatusServiceUnavailable
		defer w.start(t, "a")(false)
		time.Sleep(24 * time.Hour)
		w.mu.Lock()
		tries := len(w.late)
		w.mu.Unlock()
		if tries < 100 || tries > 130 { // one attempt every 30 seconds for an hour
			t.Errorf("%d tries", tries)
		}
		w.mu.Lock()
		w.answer, w.late = 500, nil
		w.mu.Unlock()
		time.Sleep(24 * time.Hour)
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.late) != 1 || len(w.runs) != 1 || w.late[0] > time.Millisecond {
			t.Errorf("%d tries of %v, %v late", len(w.late), w.runs, w.late)
		}
	})
}

// The end of the run cannot be recorded for a while.
func TestFinishedRunIsNotRepeatedIfSavingItsResultIsDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("a", perigee.Trigger{Cron: "30 2 * * *"})
		w.takes = func() time.Duration { return time.Minute }
		defer w.start(t, "a")(false)
		unreachable := func(away bool) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.away = away
		}
		time.Sleep(2*time.Hour + 30*time.Minute + 50*time.Second) // the run ends within its lease
		unreachable(true)
		time.Sleep(5 * time.Minute)
		unreachable(false)
		time.Sleep(time.Hour)
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.late) != 1 || len(w.runs) != 1 {
			t.Errorf("%d requests, runs %v", len(w.late), w.runs)
		}
	})
}

// A rollback does not run a slot that passed while the schedule was not deployed. A slot that was missed
// because the node was down still runs, even if a deploy came in between.
func TestRollbackDoesNotRunTimesMissedWhileScheduleWasRemoved(t *testing.T) {
	for removed, want := range map[bool]int{true: 1, false: 2} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld("a", perigee.Trigger{Cron: "30 2 * * *"})
			stop := w.start(t, "a")
			time.Sleep(26 * time.Hour)
			stop(false)
			fn, between := w.view.Desired.Functions["digest"], perigee.Deployment{Revision: &perigee.Revision{ID: "between"}, At: time.Now()}
			if !removed {
				between.Revision.Manifest = fn.Live.Manifest
			}
			time.Sleep(40 * time.Minute)
			fn.Timeline = []perigee.Deployment{{Revision: fn.Live, At: time.Now()}, between, {Revision: fn.Live, At: fn.Live.Created}}
			stop = w.start(t, "a")
			time.Sleep(time.Hour)
			stop(false)
			if len(w.runs) != want {
				t.Errorf("schedule removed: %v; runs: %v", removed, w.runs)
			}
		})
	}
}
