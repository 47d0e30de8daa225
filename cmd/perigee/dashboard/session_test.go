package dashboard

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"
)

func TestLoginTokenWorksOnce(t *testing.T) {
	links := make(chan string, 10)
	s := serve(t, newFakeCluster(1, 1), Config{OnNewLink: func(link string) { links <- link }})
	s.client.Jar = nil
	for _, path := range append([]string{"/?token=", "/?token=wrong", "/search?q=checkout"}, allPages...) {
		if resp, body := s.do("GET", path, "Accept", "text/html", "Cookie", s.sessions.cookieName+"=wrong"); resp.StatusCode != http.StatusUnauthorized || strings.Contains(body, "token=") {
			t.Errorf("%s without a session: %s\n%s", path, resp.Status, body)
		}
	}
	if len(links) != 1 {
		t.Fatalf("got %d new links, want 1", len(links))
	}
	_, token, _ := strings.Cut(<-links, "token=")
	resp, _ := s.do("GET", "/nodes?region=fra&token="+token)
	if cookies := resp.Cookies(); resp.Header.Get("Location") != "/nodes?region=fra" || len(cookies) != 1 || !cookies[0].HttpOnly {
		t.Errorf("first use: %s, %v", resp.Status, resp.Header)
	}
	if resp, _ := s.do("GET", "/?token="+token); resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("second use: %s", resp.Status)
	}
}

func TestSigningInLeadsToPageThatBrowserHasAskedFor(t *testing.T) {
	s := serve(t, newFakeCluster(1, 1), Config{})
	for asked, want := range map[string]string{"/nodes?region=fra": "/nodes?region=fra", "/?token=used": "/"} {
		s.client.Jar, _ = cookiejar.New(nil)
		link := strings.TrimPrefix(s.Link(), s.url)
		s.do("GET", asked, "Accept", "text/html")
		for _, want := range []string{want, "/"} {
			if resp, _ := s.do("GET", link); resp.Header.Get("Location") != want {
				t.Errorf("after %s, the link leads to %s, want %s", asked, resp.Header.Get("Location"), want)
			}
		}
	}

	resp, _ := s.do("GET", "/?token=", "Cookie", s.sessions.wantedPageCookie(url.QueryEscape("//example.com/a"), 0).String())
	if got := resp.Header.Get("Location"); got != "/example.com/a" {
		t.Errorf("a foreign cookie leads to %s", got)
	}
}

func TestCrossSiteRequestsAreRefused(t *testing.T) {
	faults := &fakeFaults{}
	s := serve(t, newFakeCluster(3, 1), Config{Faults: faults})
	const stop = "/faults?region=fra&failed=true"
	cookie := s.sessions.cookieName + "=" + s.sessions.secret
	for _, c := range []struct {
		method, path string
		headers      []string
		want         int
	}{
		{"GET", "/", []string{"Host", "localhost:9000"}, 200},
		{"GET", "/", []string{"Host", "[::1]"}, 200},
		{"GET", "/", []string{"Host", "rebound.example"}, 421},
		{"GET", "/", []string{"Host", "127.0.0.1.example:7373"}, 421},
		{"GET", "/", []string{"Origin", "http://127.0.0.1:1"}, 403},
		{"GET", "/", []string{"Sec-Fetch-Site", "same-site", "Sec-Fetch-Dest", "script"}, 403},
		{"GET", "/", []string{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Dest", "document"}, 200},
		{"GET", stop, nil, 404},
		{"POST", stop, nil, 403},
		{"POST", stop, []string{"Origin", "null"}, 403},
		{"POST", stop + "&to=ams", []string{"Origin", s.url}, 400},
		{"POST", stop, []string{"Origin", s.url}, 204},
	} {
		resp, _ := s.do(c.method, c.path, append(c.headers, "Cookie", cookie)...)
		if resp.StatusCode != c.want || faults.RegionStopped("fra") != (c.want == 204) {
			t.Errorf("%s %s with %q: %s, want %d", c.method, c.path, c.headers, resp.Status, c.want)
		}
		if csp := resp.Header.Get("Content-Security-Policy"); !strings.HasPrefix(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
			t.Errorf("%s %s has the policy %q", c.method, c.path, csp)
		}
	}
}

func TestFaultInjectionIsDisabledByDefault(t *testing.T) {
	s := serve(t, newFakeCluster(3, 1), Config{})
	if resp, _ := s.do("POST", "/faults?region=fra&failed=true", "Origin", s.url); resp.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("got %s", resp.Status)
	}
}

func TestDashboardRefusesToListenOnNonLoopbackAddress(t *testing.T) {
	for _, addr := range []string{":0", "0.0.0.0:0", "[::]:0"} {
		if l, err := Listen(addr); err == nil {
			l.Close()
			t.Errorf("listens on %s", addr)
		}
	}
}

func FuzzLocalURL(f *testing.F) {
	for _, path := range []string{"/", "//example.com", `/\example.com`, "/a/../b"} {
		f.Add(path)
	}
	f.Fuzz(func(t *testing.T, path string) {
		got := localURL((&url.URL{Path: path}).EscapedPath(), nil)
		if u, err := url.Parse(got); err != nil || u.Host != "" || strings.Contains(got, `\`) {
			t.Errorf("%q leads to %q", path, got)
		}
	})
}
