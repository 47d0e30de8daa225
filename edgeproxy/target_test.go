package edgeproxy

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// A trigger reaches its own function, although a rate limit applies to clients and an EU-only function owns
// the URL.
func TestTriggerBypassesRoutesAndClientRateLimit(t *testing.T) {
	w := newWorld("wdc-1:absent", "fra-1")
	v := w.view.Load()
	own := v.Desired.Functions["hello"]
	own.Live.Manifest.Limits.Rate = perigee.RateLimit{Requests: 1, Per: perigee.Duration(time.Hour)}
	w.set(v.Observed.Nodes, own, &perigee.Function{Name: "api", Live: &perigee.Revision{Manifest: perigee.Manifest{
		Name: "api", Routes: []perigee.Route{{Host: testHost, Path: "/api"}}, Placement: perigee.Policy{Residency: []string{"eu"}},
	}}})
	var got hopMeta
	hops := newHops().on("fra-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
		got, _ = parseHopMeta(r.Header)
		return answers("done")(r)
	})
	p := newProxy(t, w, "wdc-1", newLocal(greet), hops)
	serve := func(kind string, target Target) int {
		rec, r := httptest.NewRecorder(), request("POST", "/api/mail", nil)
		p.ServeFunction(rec, r.WithContext(perigee.WithTrigger(r.Context(), kind)), target)
		return rec.Code
	}
	for range 3 {
		equal(t, "status", serve("queue", Target{Function: "hello", Caller: "ams"}), http.StatusOK)
		equal(t, "function", got.function, "hello")
		equal(t, "caller", got.clientRegion, "ams")
	}
	never := func(*perigee.Manifest) bool { return false }
	equal(t, "no revision declares the trigger", serve("queue", Target{Function: "hello", Accepts: never}), http.StatusServiceUnavailable)
	equal(t, "the function's own residency", serve("queue", Target{Function: "api"}), http.StatusServiceUnavailable)
	equal(t, "not a trigger", serve("", Target{Function: "hello"}), http.StatusPermanentRedirect)
}

func TestTriggerThatLackedNodeMemoryLosesNoAttempt(t *testing.T) {
	for limit, want := range map[string]int{LimitNodeMemory: http.StatusServiceUnavailable, "": http.StatusBadGateway} {
		p := newProxy(t, newWorld("fra-1"), "fra-1", failing(&GuestError{Kind: FaultMemory, Limit: limit}), newHops())
		rec, r := httptest.NewRecorder(), request("POST", "/", nil)
		p.ServeFunction(rec, r.WithContext(perigee.WithTrigger(r.Context(), "queue")), Target{Function: "hello"})
		equal(t, "status with the limit "+limit, rec.Code, want)
	}
}

// recorderWithDeadline accepts write deadlines, as the writer of a call between functions does.
type recorderWithDeadline struct{ *httptest.ResponseRecorder }

func (recorderWithDeadline) SetWriteDeadline(time.Time) error { return nil }

// Calls from a function inherit the context of its client, whose connection state belongs to one request at a time.
func TestConcurrentFunctionCallsLeaveClientConnectionAlone(t *testing.T) {
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops())
	ctx, session := conn.WithSession(t.Context(), func() {})
	var calls sync.WaitGroup
	for range 2 {
		calls.Go(func() {
			rec := recorderWithDeadline{httptest.NewRecorder()}
			p.ServeFunction(rec, request("GET", "/", nil).WithContext(ctx), Target{Function: "hello"})
			equal(t, "status", rec.Code, http.StatusOK)
		})
	}
	calls.Wait()
	equal(t, "the connection's write deadline counts as extended", !session.ArmedWrite.IsZero(), false)
}
