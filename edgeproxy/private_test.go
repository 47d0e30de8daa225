package edgeproxy

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// sendTo sends a request that addresses its function by name.
func sendTo(p *Proxy, r *http.Request, target Target) *httptest.ResponseRecorder {
	rec := httptest.NewRecorder()
	p.ServeFunction(rec, r, target)
	return rec
}

func makePrivate(m *perigee.Manifest) {
	m.Private, m.AllowedCallers = true, []string{"shop", "admin-*"}
}

// TestPrivateFunctionAdmitsOnlyAllowedCallers checks each kind of caller at the gateway, and again at a worker that
// does not trust the gateway's View.
func TestPrivateFunctionAdmitsOnlyAllowedCallers(t *testing.T) {
	w := newWorld("fra-1", "wdc-1")
	w.change(makePrivate)
	p := newProxy(t, w, "fra-1", newLocal(greet), newHops())
	for _, c := range []struct {
		name, caller, trigger string
		authorized, allowed   bool
	}{
		{name: "anonymous"},
		{name: "authorized user", authorized: true, allowed: true},
		{name: "trigger", trigger: perigee.TriggerCron, allowed: true},
		{name: "listed function", caller: "shop", allowed: true},
		{name: "matching function", caller: "admin-eu", allowed: true},
		{name: "itself", caller: "hello", allowed: true},
		{name: "other function", caller: "shop-staging"},
		{name: "other function run by its own trigger", caller: "blog", trigger: perigee.TriggerCron},
	} {
		r, hop := request("GET", "/", nil), hopRequest()
		meta, _ := parseHopMeta(hop.Header)
		meta.triggerKind, meta.authorized, meta.callingFunction = c.trigger, c.authorized, c.caller
		ctx := perigee.WithTrigger(r.Context(), c.trigger)
		if c.caller != "" {
			ctx, meta.callDepth = perigee.WithCall(ctx, 1, c.caller), 1
		}
		status, refusal := http.StatusForbidden, perigee.RefusedNotAllowed
		if c.allowed {
			status, refusal = http.StatusOK, ""
		}
		equal(t, c.name+": status", sendTo(p, r.WithContext(ctx), Target{Function: "hello", Authorized: c.authorized}).Code, status)
		meta.writeHeaders(hop.Header)
		rec, _ := sendHop(p, hop)
		equal(t, c.name+": the worker's refusal", rec.refused, refusal)
	}
}

// TestRefusedCallToPrivateFunctionIsLoggedWithCallerName checks that `perigee tail FUNCTION` can show who was refused.
func TestRefusedCallToPrivateFunctionIsLoggedWithCallerName(t *testing.T) {
	w := newWorld("fra-1")
	w.change(makePrivate)
	var got RequestSummary
	p := newProxy(t, w, "fra-1", newLocal(greet), newHops(), func(cfg *Config) {
		cfg.Observe = func(s RequestSummary) { got = s }
	})
	r := request("GET", "/", nil)
	sendTo(p, r.WithContext(perigee.WithCall(r.Context(), 1, "blog")), Target{Function: "hello"})
	equal(t, "status", got.Status, http.StatusForbidden)
	equal(t, "function", got.Function, "hello")
	equal(t, "caller", got.Caller, "blog")
}

func TestPrivateFunctionIsUnreachableByURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, guest, w := cachedProxy(t, perigee.Cache{}, "Cache-Control", "max-age=60")
		equal(t, "status while public", fetched(p, "GET", "/").Code, http.StatusOK)
		w.change(makePrivate)
		for _, header := range [][]string{
			nil,
			{"Host", "hello.fn.test"},
			{HeaderTrigger, "cron"},
			{headerHopAuthorized, "1", headerHopTrigger, "cron", headerHopCallingFunction, "shop", headerHopFunction, "hello"},
			{"Connection", "Upgrade", "Upgrade", "websocket", "Sec-WebSocket-Version", "13", "Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="},
		} {
			equal(t, "status", fetched(p, "GET", "/", header...).Code, http.StatusNotFound)
		}
		equal(t, "runs", guest.runs(), 1)
		equal(t, "the host is known to DNS and certificates", w.view.Load().Desired.HasHost(testHost), false)
	})
}

func TestCallToPrivateFunctionFromOutsideItsResidencyIsForbidden(t *testing.T) {
	w := newWorld("fra-1", "wdc-1")
	w.change(func(m *perigee.Manifest) { m.Private, m.Placement.Residency = true, []string{"eu"} })
	p := newProxy(t, w, "wdc-1", newLocal(greet), newHops().on("fra-1", answers("secret")))
	equal(t, "status outside the residency", sendTo(p, request("GET", "/", nil), Target{Function: "hello", Authorized: true}).Code, http.StatusForbidden)
}

// TestPrivateRevisionStaysPrivateDuringRollout makes a private function public. Clients must not reach the earlier
// revision, which still runs on fra-1.
func TestPrivateRevisionStaysPrivateDuringRollout(t *testing.T) {
	w := newWorld("fra-1", "wdc-1")
	fn := *w.view.Load().Desired.Functions["hello"]
	private := *fn.Live
	makePrivate(&private.Manifest)
	fn.Live, fn.Kept = &perigee.Revision{ID: candidateRev, Manifest: fn.Live.Manifest}, []*perigee.Revision{&private}
	w.set(w.view.Load().Observed.Nodes, &fn)
	local := newLocal(greet)
	p := newProxy(t, w, "fra-1", local, newHops().on("wdc-1", answers("public")), func(cfg *Config) {
		cfg.Rollout = func(v *perigee.View, fn *perigee.Function) *placement.Rollout {
			return placement.NewRollouts(v).Of(fn, placement.Plan{Replicas: []perigee.NodeID{"fra-1", "wdc-1"}}, "")
		}
	})
	for canary, status := range map[perigee.Canary]int{perigee.Trying: http.StatusOK, perigee.CanaryFailed: http.StatusForbidden} {
		w.changeNode("wdc-1", func(p *perigee.Peer) {
			p.Revisions, p.Canaries = map[perigee.RevisionID]perigee.Warmth{candidateRev: perigee.Warm}, map[perigee.RevisionID]perigee.Canary{candidateRev: canary}
		})
		rec, _ := send(p, request("GET", "/", nil))
		equal(t, "status", rec.Code, status)
		hop, _ := sendHop(p, hopRequest())
		equal(t, "refusal of a hop to the private revision", hop.refused, perigee.RefusedNotAllowed)
	}
	equal(t, "runs of the private revision", local.runs.Load(), 0)
}
