package edgeproxy

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestRateLimitByAddressOrHeaderReturns429(t *testing.T) {
	w := newWorld("fra-1")
	local := newLocal(greet)
	p := newProxy(t, w, "fra-1", local, newHops(), quiet)
	ask := func(client, key string) (int, http.Header) {
		r := request("GET", "/", nil)
		r.RemoteAddr = client
		if key != "" {
			r.Header.Set("X-Api-Key", key)
		}
		rec, _ := send(p, r)
		return rec.Code, rec.Header()
	}
	limit := func(key string) {
		w.change(func(m *perigee.Manifest) {
			m.Limits.Rate = perigee.RateLimit{Key: key, Requests: 2, Per: perigee.Duration(time.Hour)}
		})
	}
	const a, b = "192.0.2.1:1000", "192.0.2.2:1000"
	if code, h := ask(a, ""); code != 200 || h.Get("RateLimit") != "" {
		t.Errorf("without a limit: %d %v", code, h)
	}
	limit("ip")
	code, h := ask(a, "k")
	if code != 200 || h.Get("RateLimit") != `"perigee";r=1;t=1800` || h.Get("RateLimit-Policy") != `"perigee";q=2;w=3600` {
		t.Errorf("the first: %d %v", code, h)
	}
	ask("192.0.2.1:2000", "l")
	ran := local.runs.Load()
	code, h = ask(a, "m")
	if code != 429 || h.Get("Retry-After") != "1800" || h.Get("RateLimit") != `"perigee";r=0;t=3600` || receiptOf(t, h).Limit != LimitRate || local.runs.Load() != ran {
		t.Errorf("the third: %d %v", code, h)
	}
	equal(t, "counted", counter(t, p, "perigee_edgeproxy_refusals_total", "rate"), 1)
	code, _ = ask(b, "")
	equal(t, "another client", code, 200)
	for i := range 3 {
		code, _ = ask(fmt.Sprintf("[2001:db8:1:2::%d]:1", i+1), "")
	}
	equal(t, "a third address of the same IPv6 network", code, 429)
	code, _ = ask("[2001:db8:1:3::1]:1", "")
	equal(t, "another network", code, 200)

	limit("header:x-api-key")
	for i := range 3 {
		code, _ = ask(fmt.Sprintf("198.51.100.%d:1", i+1), "one")
	}
	equal(t, "the third of one key from anywhere", code, 429)
	code, _ = ask(a, "two")
	equal(t, "another key", code, 200)
	code, _ = ask(a, "")
	equal(t, "no key, from an address that has used up its quota", code, 429)
}

func TestGatewayKeepsFunctionsOwnRateLimitHeader(t *testing.T) {
	w := newWorld("fra-1")
	w.change(func(m *perigee.Manifest) { m.Limits.Rate = perigee.RateLimit{Requests: 2} })
	p := newProxy(t, w, "fra-1", newLocal(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("RateLimit", `"own";r=9;t=1`)
	}), newHops(), quiet)
	rec, _ := send(p, request("GET", "/", nil))
	equal(t, "values", len(rec.Header().Values("RateLimit")), 2)
}
