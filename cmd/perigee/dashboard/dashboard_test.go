package dashboard

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
)

// allPages has an example of each page of a fakeCluster.
var allPages = []string{
	"/", "/functions?from=syd&sort=p95", "/requests", "/requests/" + refusedID, "/requests/00000000000000a4", "/changes",
	"/functions/checkout", "/functions/checkout/requests", "/functions/checkout/slowest", "/functions/checkout/logs", "/functions/checkout/revisions",
	"/functions/checkout/placement?lose=fra", "/functions/checkout/state", "/functions/checkout/usage",
	"/functions/checkout/workflows", "/functions/checkout/workflows/order/1001",
	"/nodes", "/nodes/wdc-1", "/nodes/nrt-1",
}

const markup = "<img src=x onerror=alert(1)>"

// testServer is a running dashboard with a client that has signed in.
type testServer struct {
	*Server
	t      *testing.T
	url    string
	client *http.Client
}

func serve(t *testing.T, c Cluster, cfg Config) *testServer {
	t.Helper()
	if cfg.Connect == nil {
		cfg.Connect = func(context.Context, perigee.NodeID) (Cluster, func(), error) { return c, func() {}, nil }
	}
	l, err := Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, err := New(l, cfg)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- server.Serve(t.Context()) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	jar, _ := cookiejar.New(nil)
	s := &testServer{server, t, "http://" + l.Addr().String(), &http.Client{
		Jar: jar, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	if resp, _ := s.do("GET", strings.TrimPrefix(server.Link(), s.url)); resp.StatusCode != http.StatusSeeOther {
		t.Fatalf("sign in: %s", resp.Status)
	}
	return s
}

// do sends a request with headers given as pairs of name and value.
func (s *testServer) do(method, path string, headers ...string) (*http.Response, string) {
	s.t.Helper()
	r, err := http.NewRequest(method, s.url+path, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		if r.Header.Set(headers[i], headers[i+1]); headers[i] == "Host" {
			r.Host = headers[i+1]
		}
	}
	resp, err := s.client.Do(r)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return resp, string(body)
}

var tags = regexp.MustCompile(`(\s|<[^>]*>)+`)

// text returns the text of a page, with one space in place of tags.
func (s *testServer) text(path string) string {
	s.t.Helper()
	_, body := s.do("GET", path)
	return tags.ReplaceAllString(body, " ")
}

func (s *testServer) expect(path string, texts ...string) {
	s.t.Helper()
	got := s.text(path)
	for _, text := range texts {
		if !strings.Contains(got, text) {
			s.t.Errorf("%s does not show %q:\n%s", path, text, got)
		}
	}
}

// expire ends the lifetime of all cached values.
func (s *testServer) expire() {
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	for _, e := range s.cache.entries {
		e.expires = time.Time{}
	}
}

func TestPagesRenderInputAsText(t *testing.T) {
	for _, size := range [][2]int{{5, 6}, {50, 500}} {
		c := newFakeCluster(size[0], size[1])
		c.text = markup
		s := serve(t, c, Config{})
		for _, path := range allPages {
			resp, body := s.do("GET", path)
			if resp.StatusCode != http.StatusOK || !strings.Contains(body, `data-copy="perigee `) {
				t.Errorf("%s: %s, or no command:\n%s", path, resp.Status, body)
			}
			for _, wrong := range []string{markup, "NaN", "ZgotmplZ", "&lt;nil&gt;", "%!"} {
				if strings.Contains(body, wrong) {
					t.Errorf("%s contains %q", path, wrong)
				}
			}
		}
		s.expect("/functions/checkout/logs", "loaded &lt;img src=x")
		s.expect("/requests?path="+url.QueryEscape("/a'; rm "+markup), `perigee tail --path &#39;/a&#39;\&#39;&#39;; rm &lt;img`)
		s.expect("/nodes/"+url.PathEscape(markup), "no node named &lt;img")
	}
}

func TestInvalidURLsReturnClientErrors(t *testing.T) {
	s := serve(t, newFakeCluster(3, 2), Config{})
	for path, want := range map[string]int{
		"/nowhere": 404, "/functions/nobody": 404, "/nodes/nobody": 404, "/nodes?region=ams": 404, "/functions?from=ams": 404,
		"/requests/ffffffffffffffff": 404, "/static/": 404, "/?range=1y": 400, "/functions?page=99999999999999999999": 200,
	} {
		if resp, _ := s.do("GET", path); resp.StatusCode != want {
			t.Errorf("%s: %s, want %d", path, resp.Status, want)
		}
	}
	s.expect("/functions/checkout/placement?rate=NaN", "invalid rate")
}

func TestMissingDataIsShownAsUnknown(t *testing.T) {
	s := serve(t, newFakeCluster(3, 2), Config{})
	s.expect("/", "Region syd is down", "2 of 3", "Sydney syd Region is down", "Incomplete: no data from syd-1")
	s.expect("/nodes", "Down Last seen 7 min ago")
	s.expect("/nodes/syd-1", "its load and traffic are unknown")
	s.expect("/functions/checkout/state", "Unknown: the primary did not respond", "Paused by on-call")
	s.expect("/functions/checkout/state", "perigee objects ls checkout")
	serve(t, newFakeCluster(1, 0), Config{}).expect("/", "No functions are deployed", "No requests", "p95 latency –")
	serve(t, oldNode{newFakeCluster(3, 2)}, Config{}).expect("/", "Requests unknown", "does not record requests", "checkout Split at 10% unknown")
}

// oldNode runs a release without traffic statistics.
type oldNode struct{ *fakeCluster }

func (oldNode) Traffic(context.Context, admin.TrafficQuery) (*admin.Traffic, error) {
	return nil, errors.New("the node does not record requests")
}

func TestUnreachableClusterShowsLastKnownState(t *testing.T) {
	c := newFakeCluster(1, 1)
	s := serve(t, c, Config{})
	await := func(text string) {
		t.Helper()
		poll.Until(t, text, func() bool {
			s.expire()
			return strings.Contains(s.text("/"), text)
		})
	}
	c.unreachable.Store(true)
	s.expect("/", "The cluster is unreachable connection refused")
	c.unreachable.Store(false)
	await("Nodes up 1 of 1")
	c.unreachable.Store(true)
	await("Last known state")
	await("This page shows data from")
	s.expect("/", "Nodes up unknown", "checkout")
}

func TestDashboardSwitchesToAnotherNodeWhenItsNodeIsUnreachable(t *testing.T) {
	first, second := newFakeCluster(3, 1), newFakeCluster(3, 1)
	second.nodes[0].Self, second.nodes[1].Self = false, true
	var closed atomic.Bool
	s := serve(t, nil, Config{Connect: func(context.Context, perigee.NodeID) (Cluster, func(), error) {
		if first.unreachable.Load() {
			return second, func() {}, nil
		}
		return first, func() { closed.Store(true) }, nil
	}})
	s.expect("/nodes", "As seen from fra-1")
	first.unreachable.Store(true)
	s.expire()
	poll.Until(t, "the second node", func() bool { return strings.Contains(s.text("/nodes"), "As seen from wdc-1") })
	if !closed.Load() {
		t.Error("the first connection was not closed")
	}
}

func TestFunctionListSortsFiltersAndPages(t *testing.T) {
	c := newFakeCluster(3, 120)
	c.functions[100].Replicas = nil
	s := serve(t, c, Config{})
	s.expect("/", "Live revision images-16 Unavailable")
	s.expect("/functions?q=CHECKOUT", "Live revision checkout Errors")
	s.expect("/functions?sort=name&page=3", "20 of 120 functions Previous In a terminal")
}

func TestSearchRedirectsToMatchingPage(t *testing.T) {
	s := serve(t, newFakeCluster(3, 2), Config{})
	for text, want := range map[string]string{
		" Checkout ": "/functions/checkout", "wdc-1": "/nodes/wdc-1", "sydney": "/nodes?region=syd", "check": "/functions?q=check",
		refusedID: "/requests/" + refusedID, "Perigee-Receipt: fra;id=" + refusedID + ";cold": "/requests/" + refusedID,
	} {
		if resp, _ := s.do("GET", "/search?q="+url.QueryEscape(text)); resp.Header.Get("Location") != want {
			t.Errorf("%q leads to %q, want %q", text, resp.Header.Get("Location"), want)
		}
	}
}

func TestBrowserTabsShareCachedQueriesAndOneStream(t *testing.T) {
	c := newFakeCluster(3, 2)
	s := serve(t, c, Config{})
	s.text("/")
	s.cache.mu.Lock()
	for _, e := range s.cache.entries {
		e.expires = time.Now().Add(time.Hour)
	}
	s.cache.mu.Unlock()
	calls := c.calls.Load()
	for range 3 {
		s.text("/")
		s.text("/requests")
	}
	poll.Until(t, "one stream", func() bool { return c.streams.Load() == 1 })
	if got := c.calls.Load(); got != calls {
		t.Errorf("cached pages made %d calls", got-calls)
	}
	s.cache.evict(time.Now().Add(2 * feedIdleTimeout))
	poll.Until(t, "the unused stream to end", func() bool { return c.streams.Load() == 0 })
}

func TestEventStreamPushesPageUpdates(t *testing.T) {
	c := newFakeCluster(3, 2)
	s := serve(t, c, Config{})
	r, _ := http.NewRequestWithContext(t.Context(), "GET", s.url+"/nodes", nil)
	r.Header.Set("Accept", "text/event-stream")
	resp, err := s.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		var content string
		if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok && json.Unmarshal([]byte(data), &content) == nil {
			if strings.Contains(content, "The cluster is unreachable") {
				return
			}
			c.unreachable.Store(true)
			s.expire()
		}
	}
	t.Error("the stream ended without reporting the outage")
}

// outsideResidency is a node that may not see the logs and requests of any function.
type outsideResidency struct{ *fakeCluster }

func (outsideResidency) Logs(context.Context, string, admin.LogsQuery, func(admin.LogEvent) error) error {
	return errors.New("outside the residency")
}

func (outsideResidency) LookupRequest(context.Context, string) (admin.RequestLookup, error) {
	return admin.RequestLookup{Withheld: "outside the residency"}, nil
}

func TestLogsOfFunctionWithResidencyAreReadFromAllowedNode(t *testing.T) {
	c := newFakeCluster(4, 1)
	c.functions[0].Placement = &perigee.Policy{Residency: []string{"us"}}
	s := serve(t, nil, Config{Connect: func(_ context.Context, id perigee.NodeID) (Cluster, func(), error) {
		if id == "wdc-1" {
			return c, func() {}, nil
		}
		return outsideResidency{c}, func() {}, nil
	}})
	s.expect("/functions/checkout/logs", "loaded cart number 19")
	s.expect("/requests/"+refusedID, "exceeded the rate limit")
}

type fakeFaults struct{ failed sync.Map }

func (f *fakeFaults) RegionStopped(r perigee.Region) bool { return f.LinkCut(r, "") }

func (f *fakeFaults) SetRegionStopped(_ context.Context, r perigee.Region, stopped bool) error {
	f.SetLinkCut(r, "", stopped)
	return nil
}

func (f *fakeFaults) LinkCut(a, b perigee.Region) bool {
	cut, _ := f.failed.Load(a + b)
	return cut == true
}

func (f *fakeFaults) SetLinkCut(a, b perigee.Region, cut bool) { f.failed.Store(a+b, cut) }

// TestVendoredLibrariesMatchPinnedVersions checks that static/lib was generated from the pinned versions.
func TestVendoredLibrariesMatchPinnedVersions(t *testing.T) {
	var manifest struct{ DevDependencies map[string]string }
	b, err := os.ReadFile("package.json")
	if err := errors.Join(err, json.Unmarshal(b, &manifest)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"uplot", "idiomorph", "world-atlas"} {
		if !strings.Contains(Notices, name+" "+manifest.DevDependencies[name]+"\n") {
			t.Errorf("static/lib has another version of %s: run `make dashboard-libs`", name)
		}
	}
}
