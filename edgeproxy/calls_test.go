package edgeproxy

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/clientregion"
)

func TestFunctionWithoutCallsAllocatesNothingForThem(t *testing.T) {
	view, ctx := newWorld("fra-1").view.Load(), t.Context()
	v := &requestState{view: view, fn: view.Desired.Functions["hello"], meta: requestMeta{clientRegion: "syd"}}
	v.fn.Live.Manifest.Outbound = []string{"https://example.com"}
	equal(t, "allocations", testing.AllocsPerRun(100, func() {
		if v.meta.contextForGuest(ctx, v.fn, v.fn.Live.ID) != ctx || v.dependsOnClientRegion() {
			t.Fatal("the function is treated as if it made calls")
		}
	}), 0)
}

func TestCallForClientsWithConflictingRulesIsRefused(t *testing.T) {
	w := newWorld("fra-1")
	w.change(func(m *perigee.Manifest) {
		m.Placement.Callers = []perigee.CallerRule{{From: []string{"fra"}, Run: []string{"fra"}}, {From: []string{"syd"}, Run: []string{"syd"}}}
	})
	p, clients := newProxy(t, w, "fra-1", newLocal(greet), newHops()), &clientregion.Clients{}
	call := func() int {
		rec := httptest.NewRecorder()
		p.ServeFunction(rec, request("GET", "/", nil).WithContext(clientregion.WithClients(t.Context(), clients)), Target{Function: "hello"})
		return rec.Code
	}
	clients.Enter("syd")
	clients.Enter("fra")
	equal(t, "status for both clients", call(), http.StatusServiceUnavailable)
	clients.Leave("syd")
	equal(t, "status for one client", call(), http.StatusOK)
}
