package devcluster_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
)

// loopback is the network of a trusted proxy, whose X-Forwarded-For is used.
var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// Clients in several countries call each node, under policies in which the client's location, the gateway's location, a
// preference or a residency decides. The receipt must match `explain route --from IP --at NODE`. Measured latencies can
// change at any time, so the test asks for an explanation before and after each request, and fails only if a receipt
// differs three times from an unchanged explanation. Outcomes that follow from the policy alone must be correct every
// time.
func TestReceiptNamesNodeThatExplainRoutePredicts(t *testing.T) {
	need.LongOrRace(t)
	t.Parallel()
	f := startWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "fra", "wdc", "syd"}, TrustedProxies: loopback})
	clients := []string{"85.214.132.117", "194.2.0.20", "8.8.8.8", "200.160.2.3", "133.11.0.1"} // in DE, FR, US, BR, JP
	m, archive := hello(t, perigee.Policy{})
	for _, c := range []struct {
		what   string
		policy perigee.Policy
		want   func(client int, entry perigee.Region, r edgeproxy.Receipt) bool // nil = only compare with the explanation
	}{
		{"the client's place", perigee.Policy{Pin: []string{"fra", "syd"}, Callers: []perigee.CallerRule{{From: []string{"eu"}, Run: []string{"eu"}}, {From: []string{"as"}, Run: []string{"syd"}}}},
			func(client int, _ perigee.Region, r edgeproxy.Receipt) bool {
				return (r.Region == "fra" && client < 4) || (r.Region == "syd" && client > 1)
			}},
		{"a preference", perigee.Policy{Pin: []string{"wdc", "syd"}, Prefer: []string{"syd"}}, nil},
		{"what is nearly as near", perigee.Policy{Pin: []string{"fra"}}, nil},
		{"residency", perigee.Policy{Residency: []string{"na"}},
			func(_ int, entry perigee.Region, r edgeproxy.Receipt) bool {
				return r.Node == "wdc-1" && r.Entry == "wdc" && (entry == "wdc") == (r.Via == "") && (r.Via == "" || r.Via == entry)
			}},
	} {
		m.Placement = c.policy
		deploy(t, f, m, archive)
		var served, second atomic.Int64
		var wg sync.WaitGroup
		for _, entry := range f.Members() {
			wg.Go(func() {
				for i, client := range clients {
					at := compare(t, f.Client(entry), entry, client, func(r edgeproxy.Receipt) bool {
						return c.want == nil || c.want(i, entry.Region(), r)
					})
					if t.Failed() {
						return
					}
					served.Add(1)
					if at > 0 {
						second.Add(1)
					}
				}
			})
		}
		wg.Wait()
		if t.Failed() {
			return
		}
		t.Logf("%s: %d receipts, %d of another node than the first", c.what, served.Load(), second.Load())
	}
}

// compare requests explanations and calls the function, and checks the receipt against them and against the expected
// outcome. It returns which candidate served.
func compare(t *testing.T, client *http.Client, entry *devcluster.Member, from string, right func(edgeproxy.Receipt) bool) (at int) {
	const address = "https://hello.localhost/"
	explain := func() (admin.RouteExplanation, error) {
		return entry.Client().ExplainRoute(t.Context(), address, from, string(entry.ID()), "", "")
	}
	deadline := time.Now().Add(time.Minute)
	for tries, differing := 0, 0; ; tries++ {
		if time.Now().After(deadline) || t.Context().Err() != nil {
			t.Errorf("client %s at %s: explanations do not stay the same for one request, in %d tries", from, entry.ID(), tries)
			return 0
		}
		before, err := explain()
		if err != nil {
			t.Error(err)
			return 0
		}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		if err != nil {
			t.Error(err)
			return 0
		}
		req.Header.Set("X-Forwarded-For", from)
		req.Header.Set("X-Forwarded-Proto", "https")
		resp, err := client.Do(req)
		if err != nil { // passthrough fails if two nodes inside the residency are unresponsive for 300 ms, and the third for 10 s
			t.Logf("client %s at %s: %v", from, entry.ID(), err)
			continue
		}
		resp.Body.Close()
		client.CloseIdleConnections() // the explanation is for a new connection
		r, err := edgeproxy.ParseReceipt(resp.Header.Get(edgeproxy.ReceiptHeader))
		if err != nil {
			t.Error(err)
			return 0
		}
		after, err := explain()
		if err != nil {
			t.Error(err)
			return 0
		}
		at, differs := agrees(before, resp.StatusCode, r)
		if resp.StatusCode == http.StatusOK && !right(r) {
			t.Errorf("client %s at %s: %+v; explained %q", from, entry.ID(), r, gist(before))
			return 0
		}
		if differs == nil {
			return at
		}
		if slices.Equal(gist(before), gist(after)) {
			differing++
		}
		if differing == 3 {
			t.Errorf("client %s at %s: %v; explained %q", from, entry.ID(), differs, gist(before))
			return 0
		}
	}
}

// gist returns the parts of an explanation that a receipt is compared with.
func gist(e admin.RouteExplanation) []string {
	out := []string{string(e.Entry), string(e.Caller)}
	if e.Passed != nil {
		out = append(out, "via "+string(e.Passed.Region))
	}
	if e.Refusal != nil {
		out = append(out, fmt.Sprint(e.Refusal.Status))
	}
	for _, c := range e.Candidates {
		drawn := ""
		if c.Score.Chance > 0 {
			drawn = " may be drawn"
		}
		out = append(out, fmt.Sprintf("%s %s%s", c.Node, c.Reason, drawn))
	}
	return out
}

// agrees reports where a receipt differs from an explanation, and which candidate served.
func agrees(e admin.RouteExplanation, status int, r edgeproxy.Receipt) (at int, err error) {
	via := perigee.Region("")
	if e.Passed != nil {
		via = e.Passed.Region
	}
	if r.Entry != e.Region || r.Via != via {
		return 0, fmt.Errorf("entered in %s via %q, explained in %s via %q", r.Entry, r.Via, e.Region, via)
	}
	if e.Refusal != nil {
		if status != e.Refusal.Status || r.Reason != edgeproxy.ReasonRefused {
			return 0, fmt.Errorf("%d (%s), explained %d", status, r.Reason, e.Refusal.Status)
		}
		return 0, nil
	}
	at = slices.IndexFunc(e.Candidates, func(c placement.Ranked) bool { return c.Node == r.Node })
	switch {
	case status != http.StatusOK || at < 0:
		return 0, fmt.Errorf("%d by %q", status, r.Node)
	case r.Reason != string(e.Candidates[at].Reason):
		return 0, fmt.Errorf("%s by %s", r.Reason, r.Node)
	case r.Reason != string(placement.ReasonNext) && e.Candidates[at].Score.Chance <= 0:
		return 0, fmt.Errorf("%s has no chance and served", r.Node)
	}
	return at, nil
}

// A client in London that reaches the gateway in Sydney is offered Frankfurt's, and is redirected only once.
func TestClientIsRedirectedToNearerGateway(t *testing.T) {
	t.Parallel()
	folder := need.Conformance(t)
	f := startWith(t, devcluster.Config{
		NoLatency: true, Regions: []perigee.Region{"syd", "fra"}, TrustedProxies: loopback, NearerGateway: "redirect",
		GatewayDomains: map[perigee.NodeID]string{"syd-1": "syd.localhost", "fra-1": "fra.localhost"},
		GeoDatabases:   []string{filepath.Join(folder, "mmdb", "GeoLite2-City-Test.mmdb")},
	})
	m, archive := hello(t, perigee.Policy{})
	m.Routes = []perigee.Route{{Host: "hello.localhost"}, {Host: "hello.fra.localhost"}, {Host: "hello.syd.localhost"}}
	deploy(t, f, m, archive)
	const london = "81.2.69.142"
	syd, fra := f.Member("syd-1"), f.Member("fra-1")
	ask := func(at *devcluster.Member, address string) *http.Response {
		client := f.Client(at)
		defer client.CloseIdleConnections()
		client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("X-Forwarded-For", london)
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp
	}
	e, err := syd.Client().ExplainRoute(t.Context(), "https://hello.localhost/x?y=z", london, "syd-1", "", "")
	if err != nil || e.Nearer == nil || e.Nearer.Node != "fra-1" || !strings.HasPrefix(e.Nearer.Location, "https://hello.fra.localhost:") {
		t.Fatalf("explained: %+v, %v", e.Nearer, err)
	}
	resp := ask(syd, "https://hello.localhost/x?y=z")
	to := resp.Header.Get("Location")
	if resp.StatusCode != http.StatusTemporaryRedirect || to != e.Nearer.Location || resp.Header.Get("Alt-Svc") != e.Nearer.AltSvc {
		t.Errorf("%s to %q, told %q, explained %+v", resp.Status, to, resp.Header.Get("Alt-Svc"), e.Nearer)
	}
	u, err := url.Parse(to)
	if err != nil || u.Port() != fra.HTTPS()[strings.LastIndexByte(fra.HTTPS(), ':')+1:] || u.RequestURI() != "/x?y=z" {
		t.Errorf("sent to %q, %v", to, err)
	}
	u.Host = u.Hostname()
	if resp := ask(fra, u.String()); resp.StatusCode != http.StatusOK {
		t.Errorf("there: %s", resp.Status)
	}
	if resp := ask(syd, u.String()); resp.StatusCode != http.StatusOK { // even if the name resolves to Sydney again
		t.Errorf("sent in a circle: %s to %s", resp.Status, resp.Header.Get("Location"))
	}
	if resp := ask(fra, "https://hello.localhost/"); resp.StatusCode != http.StatusOK {
		t.Errorf("sent away from the nearest: %s", resp.Status)
	}
}
