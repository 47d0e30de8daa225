package pagecheck

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
)

var frontPage = &url.URL{Scheme: "https", Host: "shop.example", Path: "/"}

// routes maps paths to handlers. Any other path gets 404.
type routes map[string]http.HandlerFunc

// fakeSite serves two hosts, except for the paths below /other/.
type fakeSite struct {
	t        *testing.T
	routes   routes
	requests []string
}

func (s *fakeSite) Serves(u *url.URL) bool {
	return strings.TrimPrefix(u.Host, "www.") == frontPage.Host && !strings.HasPrefix(u.Path, "/other/")
}

func (s *fakeSite) Replaces(_, _ *url.URL) bool { return false }

func (s *fakeSite) RoundTrip(r *http.Request) (*http.Response, error) {
	if !s.Serves(r.URL) || r.URL.Scheme != "https" {
		s.t.Errorf("requested %s", r.URL)
	}
	s.requests = append(s.requests, r.URL.RequestURI())
	if r.URL.Path == "/crash.js" {
		return nil, errors.New("crashed")
	}

	w := httptest.NewRecorder()
	if h := s.routes[r.URL.Path]; h != nil {
		h(w, r)
	} else {
		http.NotFound(w, r)
	}
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

func visitRoutes(t *testing.T, r routes) (Report, []string) {
	site := &fakeSite{t: t, routes: r}
	report := Visit(t.Context(), site, frontPage)
	return report, site.requests
}

func respond(status int, mediaType, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", mediaType)
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

func page(body string) http.HandlerFunc { return respond(200, "text/html; charset=utf-8", body) }

func redirectTo(location string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", location)
		w.WriteHeader(http.StatusFound)
	}
}

// needsCookie redirects to /login until the request has exactly this cookie.
func needsCookie(cookie string, next http.HandlerFunc) routes {
	return routes{
		"/": func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Cookie") == cookie {
				next(w, r)
			} else {
				redirectTo("http://shop.example/login")(w, r)
			}
		},
		"/login": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Set-Cookie", cookie+"; Secure; HttpOnly")
			redirectTo("/")(w, r)
		},
	}
}

func TestRequestsOnlyTheFilesThatABrowserLoads(t *testing.T) {
	for text, want := range map[string]string{
		`<script src=a.js></script><LINK REL="Preload StyleSheet" HREF=" /a.css?v=1&amp;b=2 3#x ">`: "/a.js /a.css?v=1&b=2%203",
		`<script type=module src=a.js></script><link rel=modulepreload href=b.js>`:                  "/a.js /b.js",
		`<script src=a.js></script><script src="//SHOP.example:443/a.js"></script>`:                 "/a.js",
		`<script src="http://www.shop.example/a.js"></script>`:                                      "/a.js",

		`<base target=_top><base href=/v2/><base href=/v3/><script src=a.js></script>`: "/v2/a.js",
		`<script src=a.js></script><base href=/v2/><script src=b.js></script>`:         "/a.js /v2/b.js",
		`<template><base href=/v2/></template><script src=a.js></script>`:              "/a.js",
		`<base href="https://cdn.example/"><script src=/a.js></script>`:                "",
		`<base href="%"><script src=a.js></script>`:                                    "",

		`<script src=//cdn.example/a.js></script><script src=/other/a.js></script>`:             "",
		`<script src=https://shop.example:5173/a.js></script><script src="data:,1"></script>`:   "",
		`<!-- <script src=a.js></script> --><!--[if IE]><script src=b.js></script><![endif]-->`: "",
		`<template><p><script src=a.js></script></template>`:                                    "",
		`<noscript><link rel=stylesheet href=a.css></noscript>`:                                 "",
		`<textarea><script src=a.js></script></textarea><svg><script src=b.js></script></svg>`:  "",
		`<script>document.write('<script src=a.js><\/script>')</script>`:                        "",
		`<script nomodule src=a.js></script><script type=text/plain src=b.js></script>`:         "",
		`<script src=a.js onerror="useDefaults()"></script><script src=""></script>`:            "",
		`<link rel="alternate stylesheet" href=a.css><link rel=stylesheet disabled href=b.css>`: "",
		`<link rel=icon href=a.ico><link rel=stylesheet/less href=a.less><img src=a.png>`:       "",
		`<script src="js\a.js"></script><script src="/cut-off.j`:                                "",
		"<script src=caf\xe9.js></script>":                                                      "",
	} {
		_, requests := visitRoutes(t, routes{"/": page(text)})
		if got := strings.Join(requests[1:], " "); got != want {
			t.Errorf("%s: requested %q, want %q", text, got, want)
		}
	}
}

func TestReportsLoopsAndMissingFilesOnly(t *testing.T) {
	const (
		tag     = `<script src="a.js?token=secret"></script>`
		missing = "the script https://shop.example/a.js is missing (status 404)"
	)
	withScript := func(h http.HandlerFunc) routes { return routes{"/": page(tag), "/a.js": h} }

	gzipped := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		io.WriteString(z, tag+strings.Repeat(" ", MaxBody)+"<script src=late.js></script>")
		z.Close()
	}

	visits := 0
	warmsUp := func(w http.ResponseWriter, r *http.Request) {
		if visits++; visits <= maxRedirects {
			redirectTo("/")(w, r)
		}
	}

	for _, c := range []struct {
		name         string
		routes       routes
		want         string
		inconclusive bool
	}{
		{"a loop", routes{"/": redirectTo("/")}, "https://shop.example/ redirects in a loop", true},
		{"a loop through HTTP", routes{"/": redirectTo("http://shop.example")}, "https://shop.example/ redirects in a loop", true},
		{"a later loop", routes{"/": redirectTo("/en"), "/en": redirectTo("/en?a")}, "https://shop.example/ redirects in a loop through https://shop.example/en", true},
		{"a script's loop", withScript(redirectTo("/a.js")), "https://shop.example/a.js redirects in a loop", false},
		{"a missing script", routes{"/": page(tag)}, missing, false},
		{"a missing script after a login", needsCookie("id=1", page(tag)), missing, false},
		{"a huge compressed page", routes{"/": gzipped}, missing, false},
		{"a moved page", routes{"/": redirectTo("//www.shop.example/en/"), "/en/": page("<link rel=stylesheet href=a.css>")}, "the style sheet https://www.shop.example/en/a.css is missing (status 404)", false},
		{"a single-page fallback", withScript(page("\n<!doctype html>")), "the script https://shop.example/a.js is missing (the response is an HTML page)", false},

		{"a script", withScript(respond(200, "text/javascript", "start()")), "", false},
		{"a script that is labeled as HTML", withScript(page("start()")), "", false},
		{"a protected script", withScript(respond(401, "text/html", "<p>Log in")), "", false},
		{"a script behind a login page", withScript(redirectTo("/")), "", false},
		{"a script that moved to a CDN", withScript(redirectTo("https://cdn.example/a.js")), "", false},
		{"a redirect to another host", routes{"/": redirectTo("https://login.example/")}, "", false},
		{"a redirect to another function", routes{"/": redirectTo("/other/")}, "", false},
		{"redirects that end", routes{"/": warmsUp}, "", false},
		{"no front page", routes{}, "", false},
		{"text", routes{"/": respond(200, "text/plain", tag)}, "", false},

		{"a cookie with JSON", needsCookie(`id={"a":1}`, page("")), "", true},
		{"a cookie with a space", needsCookie(`id=a b`, page("")), "", true},
		{"a rate limit", withScript(respond(429, "text/plain", "")), "", true},
		{"maintenance", routes{"/": respond(503, "text/html", tag)}, "", true},
		{"a crash", routes{"/": page("<script src=crash.js></script>")}, "", true},
	} {
		report, _ := visitRoutes(t, c.routes)
		var texts []string
		for _, f := range report.Faults {
			texts = append(texts, f.Text)
		}
		if got := strings.Join(texts, "; "); got != c.want || report.Conclusive == c.inconclusive {
			t.Errorf("%s: %q, conclusive: %v; want %q", c.name, got, report.Conclusive, c.want)
		}
	}
}

func scriptTags(names ...string) (tags string) {
	for _, name := range names {
		tags += "<script src=" + name + "></script>"
	}
	return tags
}

func TestNumberOfRequestsIsLimited(t *testing.T) {
	var names []string
	for i := range 2 * maxFiles {
		names = append(names, fmt.Sprint(i, ".js"))
	}
	if _, requests := visitRoutes(t, routes{"/": page(scriptTags(names...))}); len(requests) != 1+maxFiles {
		t.Errorf("%d requests", len(requests))
	}
}

func TestEarlierFaultExcusesOneFileWithAnotherHash(t *testing.T) {
	before, _ := visitRoutes(t, routes{"/": page(scriptTags("/1/index-BxK3.js", "stats.js"))})
	now, _ := visitRoutes(t, routes{"/": page(scriptTags("/2/index-Dq7L.js", "index-Zz01.js", "app.js", "stats.js?v=2"))})
	if got := now.Without(before); len(now.Faults) != 4 || !slices.Equal(got, now.Faults[1:3]) {
		t.Errorf("of %v, these are new: %v", now.Faults, got)
	}
}

func TestFilesOfAPlatformAreOptionalAndExcuseNoOthers(t *testing.T) {
	before, _ := visitRoutes(t, routes{"/": page(scriptTags("/cdn-cgi/zaraz/i.js", "/_vercel/insights/script.js", "/.netlify/scripts/rum"))})
	if len(before.Faults) != 3 || len(before.Serious()) > 0 {
		t.Errorf("got %v", before.Faults)
	}

	now, _ := visitRoutes(t, routes{"/": page(scriptTags("/cdn-cgi/new.js", "/script.js"))})
	if got := now.Without(before); !slices.Equal(got, now.Faults[1:]) {
		t.Errorf("of %v, these are new: %v", now.Faults, got)
	}
}

func FuzzVisitStaysOnTheSite(f *testing.F) {
	f.Add(`<base href=//cdn.example><script src=//shop.example/a.js></script>`, "/other/../b")
	f.Fuzz(func(t *testing.T, text, location string) {
		visitRoutes(t, routes{"/": page(text), "/a.js": redirectTo(location)})
	})
}
