package queue

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/queueformat"
	"github.com/perigee-edge/perigee/storage/store"
)

const mailURL = "http://mail.queue.internal/"

func (w *world) mustPost(r *Runner, query, body string, header http.Header) {
	w.t.Helper()
	if status, text := w.post(r, mailURL+query, body, header); status != http.StatusAccepted {
		w.t.Fatal(status, text)
	}
}

func (w *world) mustSend(r *Runner, name string, list ...Message) {
	w.t.Helper()
	if err := r.Send(w.t.Context(), "digest", name, list...); err != nil {
		w.t.Fatal(err)
	}
}

// drain waits until no message is waiting, and returns the number of dead letters.
func (w *world) drain(r *Runner) (dead int) {
	w.t.Helper()
	list := func() []admin.QueueStatus { return r.List(w.t.Context(), w.View().Desired.Functions["digest"]) }
	until(w.t, "the queues are empty", func() bool {
		for _, s := range list() {
			if s.Waiting > 0 || s.Trouble != "" {
				return false
			}
		}
		return true
	})
	for _, s := range list() {
		dead += s.Dead
	}
	return dead
}

func TestBatchMessagesWithPercentEncodedIDsAreRetried(t *testing.T) {
	t.Parallel()
	var retried sync.Map
	w := newWorld(t, func(w http.ResponseWriter, r *http.Request) {
		var events []struct {
			ID  string
			Try int
		}
		_ = json.NewDecoder(r.Body).Decode(&events)
		var ids []string
		for _, e := range events {
			if e.Try == 1 {
				ids = append(ids, e.ID)
			} else {
				retried.Store(e.ID, true)
			}
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"retry": ids})
	}, perigee.Trigger{Queue: "mail", Batch: 10})
	r, _ := w.start()
	w.mustPost(r, "", "", http.Header{"Ce-Id": {"order%2018"}})
	w.mustPost(r, "", "", http.Header{"Ce-Id": {"100%"}})
	legacy := Message{ID: "old%201", Header: http.Header{"Ce-Id": {"old%201"}}}
	w.mustSend(r, "mail", Message{ID: "files/a%20b.pdf"}, legacy)
	w.drain(r)
	for _, id := range []string{"order 18", "100%", "files/a%20b.pdf", "old 1"} {
		if _, ok := retried.Load(id); !ok {
			t.Errorf("%q was not retried", id)
		}
	}
}

func TestParseBatchRetriesRejectsUnknownIDsAndMalformedLists(t *testing.T) {
	batch := []storedMessage{{Message: &queueformat.Message{ID: "1"}}}
	for body, want := range map[string]string{
		"": "map[]", "ok": "map[]", `[1]`: "map[]", `{"retry":false}`: "map[]", `{"retry":["1"],"delay":{"1":90}}`: "map[1:1m30s]",
		`{"retry":["2"]}`: "error", `{"retry":[1]}`: "error", `{"retry":true}`: "error", `{"retry":["1`: "error",
	} {
		got, err := parseBatchRetries([]byte(body), batch)
		if (err != nil) != (want == "error") || (err == nil && fmt.Sprint(got) != want) {
			t.Errorf("%s: got %v, %v, want %s", body, got, err, want)
		}
	}
}

func TestOnlyBadMessageOfBatchIsDeadLettered(t *testing.T) {
	t.Parallel()
	w := newWorld(t, func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "poison") {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}, perigee.Trigger{Queue: "mail", Batch: 100, Retry: perigee.NoRetry})
	w.mustSend(w.runner(), "mail", append(make([]Message, 99), Message{ID: "poison"})...)
	r, _ := w.start()
	if dead := w.drain(r); dead != 1 {
		t.Errorf("%d dead letters, want 1", dead)
	}
}

func TestDeliveryRespectsConcurrencyLimit(t *testing.T) {
	t.Parallel()
	var running, requests, delivered atomic.Int64
	w := newWorld(t, func(w http.ResponseWriter, r *http.Request) {
		defer running.Add(-1)
		if running.Add(1) > 1 {
			t.Error("limits.concurrency was exceeded")
		}
		time.Sleep(time.Millisecond)
		if requests.Add(1)%5 == 0 { // a client occupies the function
			trigger.DeliveryFrom(r.Context()).Overloaded = true
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		delivered.Add(1)
	}, perigee.Trigger{Queue: "mail"}, perigee.Trigger{Queue: "sms"})
	w.view.Desired.Functions["digest"].Live.Manifest.Limits.Concurrency = 1
	r, _ := w.start()
	w.mustSend(r, "mail", make([]Message, 30)...)
	w.mustSend(r, "sms", make([]Message, 30)...)
	if w.drain(r); delivered.Load() != 60 {
		t.Errorf("%d of 60 delivered", delivered.Load())
	}
}

func TestDelayedMessageSurvivesUpgrade(t *testing.T) {
	t.Parallel()
	var delivered sync.Map
	old := newWorld(t, func(_ http.ResponseWriter, r *http.Request) { delivered.Store(r.Header.Get("Ce-Id"), true) }, perigee.Trigger{Queue: "mail"})
	old.state.Close()
	old.socket = filepath.Join(old.dir, "s")
	old.open()
	old.mustSend(old.runner(), "mail", Message{ID: "delayed", Delay: 2 * time.Second})
	old.state.Groups.Release()

	next := &world{t: t, dir: old.dir, socket: old.socket, view: old.View(), serve: old.serve}
	next.upgrading.Store(true)
	next.open()
	r, _ := next.start()
	until(t, "the new process has finished its first scan", func() (done bool) {
		next.mustSend(r, "mail", Message{})
		delivered.Range(func(_, _ any) bool { done = true; return false })
		return done
	})
	next.upgrading.Store(false)
	next.drain(r)
	if _, ok := delivered.Load("delayed"); !ok {
		t.Error("the delayed message was not delivered")
	}
}

func TestInvalidSendIsRejectedAndPurgedMessageIDIsReusable(t *testing.T) {
	t.Parallel()
	w := newWorld(t, nil, perigee.Trigger{Queue: "mail"})
	r := w.runner()
	id := http.Header{"Ce-Id": {"a%20b"}}
	w.mustPost(r, "?delay=30d", strings.Repeat("x", queueformat.MaxMessage), id)
	if n, err := r.Purge(t.Context(), "digest", "mail", []string{"a b"}); n != 1 || err != nil {
		t.Fatalf("purged %d: %v", n, err)
	}
	w.mustPost(r, "", "again", id)
	w.mustPost(r, "", `{"id":"a b","data":"duplicate"}`, http.Header{"Content-Type": {queueformat.StructuredType + "; charset=utf-8"}})
	if list, err := r.Peek(t.Context(), "digest", "mail", 10); err != nil || len(list) != 1 || *list[0].Text != "again" {
		t.Errorf("waiting: %+v, %v", list, err)
	}
	for _, c := range []struct {
		query, body string
		header      http.Header
		want        int
	}{
		{"?delay=31d", "", nil, 400},
		{"?do=purge", "", nil, 400},
		{"", strings.Repeat("x", queueformat.MaxMessage+1), nil, 413},
		{"", "", http.Header{"Ce-Id": {"M\xfcller"}}, 400},
		{"", "", http.Header{"Ce-Subject": {strings.Repeat("x", maxAttributeBytes)}}, 413},
		{"", "null", http.Header{"Content-Type": {queueformat.StructuredType}}, 400},
		{"", "[]", http.Header{"Content-Type": {queueformat.BatchType}, "Content-Encoding": {"br"}}, 415},
	} {
		if status, text := w.post(r, mailURL+c.query, c.body, c.header); status != c.want {
			t.Errorf("%s %.20q: %d %s, want %d", c.query, c.body, status, text, c.want)
		}
	}
	out, in := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/?do=purge", nil)
	in.SetPathValue("function", "digest")
	in.SetPathValue("line", "mial")
	if r.Manage(out, in); out.Code != http.StatusNotFound {
		t.Errorf("purging a misspelled queue: %d %s", out.Code, out.Body)
	}
}

// Messages stored under a previous queue name reach their trigger, also after a restart.
func TestMessagesSurviveQueueRename(t *testing.T) {
	t.Parallel()
	hook := perigee.Trigger{Webhook: "github", Secret: "S", Path: "/old"}
	orders := perigee.Trigger{State: "b", Prefix: "注文/", Path: "/orders"}
	var paths sync.Map
	w := newWorld(t, func(_ http.ResponseWriter, r *http.Request) { paths.Store(r.Header.Get("Ce-Id"), r.URL.Path) },
		perigee.Trigger{Webhook: "github", Secret: "S", Path: "/new"}, perigee.Trigger{State: "b", Prefix: "顧客/", Path: "/customers"}, orders)
	w.view.Desired.Functions["digest"].Kept = []*perigee.Revision{{Manifest: perigee.Manifest{On: []perigee.Trigger{hook, orders}}}}
	r := w.runner()
	w.mustSend(r, "webhook:old", Message{ID: "hook"})
	w.mustSend(r, "state:b:::", Message{ID: "order"})
	w.mustSend(r, "removed", Message{ID: "orphan"})
	w.mustSend(r, queueformat.Dead("removed"), Message{ID: "dead"})
	r, _ = w.start()
	until(t, "status warns about the removed queue", func() bool {
		w.changed <- struct{}{}
		return strings.Contains(strings.Join(r.Worries(), "\n"), "queue removed of digest has messages but no trigger")
	})
	for id, want := range map[string]string{"hook": "/new", "order": "/orders"} {
		until(t, id+" is delivered", func() bool { _, ok := paths.Load(id); return ok })
		if got, _ := paths.Load(id); got != want {
			t.Errorf("%s was delivered to %s, want %s", id, got, want)
		}
	}
	if _, err := r.Retry(t.Context(), "digest", "removed", nil); httpStatusForError(err) != http.StatusConflict {
		t.Errorf("retry without a trigger: %v", err)
	}
	w.deploy(perigee.Trigger{Queue: "removed"})
	until(t, "the trigger is back and receives its message", func() bool { _, ok := paths.Load("orphan"); return ok })
}

// slowLog makes a scan time out, as a large backlog does.
type slowLog struct{ *storagetest.Node }

func (s slowLog) Since(ctx context.Context, function, prefix string, from uint64) ([]*store.Entry, uint64, bool, error) {
	time.Sleep(maxScanTimeForOldest)
	return s.Service.Since(ctx, function, prefix, from)
}

func TestMessageCountOfQueueIgnoresBacklogOfOtherQueues(t *testing.T) {
	t.Parallel()
	w := newWorld(t, nil, perigee.Trigger{Queue: "mail"}, perigee.Trigger{Queue: "sms"})
	r := w.runner()
	w.mustSend(r, "mail", make([]Message, 10)...)
	w.mustSend(r, "sms", Message{})
	r.cfg.State = slowLog{w.state}
	if sms := r.List(t.Context(), w.View().Desired.Functions["digest"])[1]; sms.Waiting != 1 {
		t.Errorf("got %+v, want exactly one message", sms)
	}
}

func TestMessageCountsStayExactForLargeBacklog(t *testing.T) {
	t.Parallel()
	w := newWorld(t, nil, perigee.Trigger{Queue: "mail"}, perigee.Trigger{Queue: "sms"})
	r := w.runner()
	check := func(mail, dead, sms int) {
		t.Helper()
		list := r.List(t.Context(), w.View().Desired.Functions["digest"])
		if len(list) != 2 || list[0].Waiting != mail || list[0].Dead != dead || list[1].Waiting != sms || list[1].Dead != 0 {
			t.Fatalf("got %+v, want %d waiting and %d dead in mail, and %d waiting in sms", list, mail, dead, sms)
		}
		for _, s := range list {
			if s.Trouble != "" || (s.Oldest != nil) != (s.Waiting > 0) {
				t.Errorf("got %+v, want an exact count and the oldest message", s)
			}
		}
	}
	const backlog = maxMessagesScannedForOldest + 500
	for range backlog / 500 {
		w.mustSend(r, "mail", make([]Message, 500)...)
	}
	w.mustSend(r, queueformat.Dead("mail"), Message{ID: "1"}, Message{ID: "2"})
	w.mustSend(r, "sms", Message{ID: "same"}, Message{ID: "same"}, Message{ID: "other", Delay: time.Hour})
	check(backlog, 2, 2)
	if _, err := r.Retry(t.Context(), "digest", "mail", []string{"1"}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Purge(t.Context(), "digest", "sms", nil); err != nil {
		t.Fatal(err)
	}
	check(backlog+1, 1, 0)
}

// A revision can send to its first queue before the cluster has recorded the revision.
func TestRevisionCanSendToItsNewQueueBeforeDeployIsRecorded(t *testing.T) {
	t.Parallel()
	r := newWorld(t, nil).runner()
	m := &perigee.Manifest{Name: "digest", On: []perigee.Trigger{{Queue: "mail"}}}
	resp, err := r.RevisionTransport(&perigee.Revision{Manifest: *m}, nil).RoundTrip(httptest.NewRequest(http.MethodPost, mailURL, nil))
	if err != nil || resp.StatusCode != http.StatusAccepted {
		t.Errorf("got %v, %v", resp, err)
	}
}
