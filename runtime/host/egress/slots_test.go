package egress

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func (s *slots) heldBy(t *Transport) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byTransport[t]
}

func TestRevisionsOfOneFunctionHaveOneShare(t *testing.T) {
	s := newSlots(1200)
	for range 5 {
		for revision := (&Transport{function: "stuck"}); s.take(revision); {
		}
	}
	for n := range 200 {
		if !s.take(&Transport{function: "neighbour"}) {
			t.Fatalf("after five deploys of a function whose calls hang, its neighbour gets %d slots", n)
		}
	}
}

func TestLastRefusalNamesHolders(t *testing.T) {
	e, _ := New(Config{Limits: Limits{MaxNodeRequests: 4}})
	tr := e.newTransport("proxy", nil)
	for range 3 {
		release, _ := tr.acquireRequestSlot()
		defer release()
	}
	if at, _ := e.LastRefusal(); !at.IsZero() {
		t.Error("a refusal is reported before the first")
	}
	_, err := tr.acquireRequestSlot()
	if at, held := e.LastRefusal(); err == nil || at.IsZero() || held["proxy"] != 3 {
		t.Errorf("after the error %v: refused at %v while %v", err, at, held)
	}
}

func TestOriginMayTakeAsLongAsTheFunctionsTimeout(t *testing.T) {
	e, o := loopback(t, serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		time.Sleep(50 * time.Millisecond)
	})), Limits{HeaderTimeout: time.Millisecond})
	for _, timeout := range []time.Duration{time.Hour, 0} {
		tr := newTransport(t, e, o)
		tr.AllowWait(timeout)
		if _, err := get(t, tr, o); err != nil {
			t.Errorf("timeout %v: %v", timeout, err)
		}
	}
}

func TestGreedyFunctionsLeaveSlotsForOthers(t *testing.T) {
	s, first, second := newSlots(1200), &Transport{function: "first"}, &Transport{function: "second"}
	fill := func() {
		for s.take(first) || s.take(second) {
		}
	}
	fill()
	if s.heldBy(first) != 900 || s.heldBy(second) < 250 || !s.take(&Transport{}) {
		t.Fatalf("two functions hold %d and %d of 1200 slots, or a third got none", s.heldBy(first), s.heldBy(second))
	}
	for range 300 {
		s.release(first)
		fill()
	}
	if s.heldBy(first) != 600 || s.heldBy(second) != 300 {
		t.Errorf("after 300 calls of the first have ended, they hold %d and %d", s.heldBy(first), s.heldBy(second))
	}
}

func TestWaiterGetsReleasedSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, holder, waiter := newSlots(1), &Transport{function: "holder"}, &Transport{function: "waiter"}
		s.take(holder)
		granted := make(chan bool)
		go func() { granted <- s.wait(t.Context(), waiter) }()
		synctest.Wait()
		s.release(holder)
		if !<-granted || s.take(holder) {
			t.Error("the waiter did not get the only slot")
		}
	})
}

func TestSlowResponsesDoNotDelayFurtherCallsToTheirOrigin(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	t.Cleanup(server.Close)
	e, o := loopback(t, server.Listener.Addr().String(), Limits{})
	tr := newTransport(t, e, o)
	for n := range 300 {
		if _, err := get(t, tr, o); err != nil {
			t.Fatalf("call %d: %v", n, err)
		}
	}
}

func TestLimitsFollowMemoryAndFileDescriptors(t *testing.T) {
	for _, tc := range []struct {
		memory          int64
		files           uint64
		requests, conns int
	}{{0, 0, 4096, 4096}, {480 << 20, 1024, 4096, 512}, {4 << 30, 1 << 20, 16384, 16384}, {1 << 40, 1 << 20, 32768, 32768}} {
		if l := LimitsFor(tc.memory, tc.files); l.MaxNodeRequests != tc.requests || l.MaxNodeConns != tc.conns {
			t.Errorf("%+v: got %+v", tc, l)
		}
	}
}

func TestIdleConnectionsOfQuietFunctionsGiveWay(t *testing.T) {
	e, o := loopback(t, serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/open" {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	})), Limits{MaxNodeConns: 16})
	for n := range 10 {
		quiet := newTransport(t, e, o)
		quiet.function = "quiet-" + strconv.Itoa(n)
		if _, err := get(t, quiet, o); err != nil {
			t.Fatal(err)
		}
	}
	e.createdAt = e.createdAt.Add(-quietTransportAge)
	busy := newTransport(t, e, o)
	for n := range 12 {
		if _, err := get(t, busy, o+"/open"); err != nil {
			t.Fatalf("call %d: %v", n, err)
		}
	}
}
