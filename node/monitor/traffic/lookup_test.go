package traffic

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestLookupPutsRequestBeforeEventsOfItsObjects(t *testing.T) {
	c := newTestCluster()
	c.desired.Functions = map[string]*perigee.Function{"shop": {Live: &perigee.Revision{}}}
	s, _ := c.start(t, "fra-1", t.TempDir(), never)
	now := time.Now()
	s.cfg.Recorder.Observe(request{ID: "a", Function: "shop", Host: "shop.example", Path: "/checkout", Node: "fra-1", Started: now})
	for range 2 * maxEventsPerRequest {
		s.cfg.Recorder.ObserveEvent(request{ID: "a", Function: "shop", Path: "/Cart/a", Node: "fra-1", Started: now.Add(time.Second), Failure: &edgeproxy.RequestFailure{}})
	}
	local, err := s.localLookup(t.Context(), "a", "", s.cfg.Self)
	if err != nil {
		t.Fatal(err)
	}
	// Another node answers first, and its clock is behind.
	l := admin.RequestLookup{Request: &admin.Request{Path: "/Cart/b", Node: "syd-1", Time: now.Add(-time.Second)}}
	if s.isWholeStory(l.Request) {
		t.Error("an event ends the lookup")
	}
	mergeLookup(&l, local)
	mergeLookup(&l, admin.RequestLookup{Withheld: "an event with a jurisdiction"})
	if l.Request.Path != "/checkout" || l.Withheld != "" || len(l.Events) != maxEventsPerRequest || l.Events[0].Path != "/Cart/b" {
		t.Errorf("got %+v with %+v", l, l.Request)
	}
}

func TestSlowestRequestsOfEachRouteOutlastQuickOnes(t *testing.T) {
	s := New(Config{Recorder: NewRecorder()})
	recent := &s.cfg.Recorder.recent
	for i := range 5 {
		recent.add(&request{Method: "GET", Path: fmt.Sprint("/orders/", i), Duration: time.Duration(i) * time.Second})
	}
	for range 2 * maxRecentRequests {
		recent.add(&request{Method: "GET", Path: "/", Duration: time.Millisecond})
	}
	paths := func() (text string) {
		list, _, err := s.backlog(t.Context(), everything(t, admin.TailQuery{Last: 3, Slowest: 2}), nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range list {
			text += r.Path + " "
		}
		return text
	}
	if got := paths(); got != "/orders/4 /orders/3 / " {
		t.Errorf("got %q", got)
	}
	recent.retain(func(*request) bool { return false })
	if got := paths(); got != "" {
		t.Errorf("a new residency has left %q", got)
	}
}
