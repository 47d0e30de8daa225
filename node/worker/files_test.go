package worker

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/runtime/host/assets"
)

var siteMade = time.Date(2026, 3, 4, 5, 6, 7, 89, time.UTC)

// packedSite returns the site of a bundle with these files.
func packedSite(t *testing.T, m perigee.Manifest, files map[string]string) *staticSite {
	t.Helper()
	dir := t.TempDir()
	files["../a.wasm"] = "\x00asm"
	for name, text := range files {
		at := filepath.Join(dir, "public", name)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(at, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	m.Name, m.Wasm, m.Files = "site", "a.wasm", "public"
	a, err := bundle.Pack(dir, &m)
	if err != nil {
		t.Fatal(err)
	}
	b, err := bundle.Read(a.Open(), bundle.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return newStaticSite(&perigee.Revision{Manifest: m, Created: siteMade}, b)
}

// askSite sends a request with headers given as pairs of name and value.
func askSite(h http.Handler, method, target string, fields ...string) *http.Response {
	r := httptest.NewRequest(method, target, nil)
	for i := 0; i < len(fields); i += 2 {
		r.Header.Set(fields[i], fields[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result()
}

func bodyOf(t *testing.T, resp *http.Response) string {
	t.Helper()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestSiteHonoursConditionalAndRangeRequests(t *testing.T) {
	s := packedSite(t, perigee.Manifest{}, map[string]string{"a.txt": "0123456789", "same.txt": "0123456789", "b.txt": "other"})
	first := askSite(s, "GET", "/a.txt")
	tag, since := first.Header.Get("Etag"), first.Header.Get("Last-Modified")
	if len(tag) < 10 || tag[0] != '"' || since != "Wed, 04 Mar 2026 05:06:07 GMT" || first.Header.Get("Cache-Control") != "no-cache" {
		t.Fatalf("validators: %v", first.Header)
	}
	if same, other := askSite(s, "GET", "/same.txt").Header.Get("Etag"), askSite(s, "GET", "/b.txt").Header.Get("Etag"); same != tag || other == tag {
		t.Errorf("tags: %s, of the same contents %s, of others %s", tag, same, other)
	}
	for _, tt := range []struct {
		name, method string
		fields       []string
		status       int
		body         string
	}{
		{"the same tag", "GET", []string{"If-None-Match", tag}, 304, ""},
		{"a tag made weak by compression", "GET", []string{"If-None-Match", `"x", W/` + tag}, 304, ""},
		{"another tag", "GET", []string{"If-None-Match", `"x"`, "If-Modified-Since", since}, 200, "0123456789"},
		{"the same time", "GET", []string{"If-Modified-Since", since}, 304, ""},
		{"a later time, as before a rollback", "GET", []string{"If-Modified-Since", "Wed, 04 Mar 2026 06:00:00 GMT"}, 200, "0123456789"},
		{"a part", "GET", []string{"Range", "bytes=2-4"}, 206, "234"},
		{"a part of the same", "GET", []string{"Range", "bytes=2-4", "If-Range", tag}, 206, "234"},
		{"a part of another", "GET", []string{"Range", "bytes=2-4", "If-Range", `"x"`}, 200, "0123456789"},
		{"a part of what was compressed", "GET", []string{"Range", "bytes=2-4", "If-Range", "W/" + tag}, 200, "0123456789"},
		{"a part behind the end", "GET", []string{"Range", "bytes=10-"}, 416, "invalid range: failed to overlap\n"},
		{"a range of another unit", "GET", []string{"Range", "lines=1-2"}, 200, "0123456789"},
		{"only the head", "HEAD", nil, 200, ""},
	} {
		resp := askSite(s, tt.method, "/a.txt", tt.fields...)
		if body := bodyOf(t, resp); resp.StatusCode != tt.status || body != tt.body {
			t.Errorf("%s: %d %q, want %d %q", tt.name, resp.StatusCode, body, tt.status, tt.body)
		}
		if got := resp.Header.Get("Etag"); tt.status < 400 && got != tag {
			t.Errorf("%s: tag %s, want %s", tt.name, got, tag)
		}
	}
	if got := askSite(s, "HEAD", "/a.txt").Header.Get("Content-Length"); got != "10" {
		t.Errorf("the head says a length of %q", got)
	}
	// A guest that buffers the whole body may change it, so the file's validators no longer apply.
	kept := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.ServeHTTP(keeping{w}, r) })
	if resp := askSite(kept, "GET", "/a.txt", "If-None-Match", tag, "If-Modified-Since", since); resp.StatusCode != 200 || resp.Header.Get("Etag")+resp.Header.Get("Last-Modified") != "" {
		t.Errorf("for a guest that keeps the body: %d %v", resp.StatusCode, resp.Header)
	}
}

type keeping struct{ http.ResponseWriter }

func (keeping) Kept() bool { return true }

func TestSiteResolvesIndexFilesAndRedirects(t *testing.T) {
	s := packedSite(t, perigee.Manifest{}, map[string]string{
		"index.html": "root", "dir/index.html": "dir", "dir/a b.txt": "a b", "empty/x": "", "a:b/index.html": "colon", "x.html/y": "",
	})
	for _, tt := range []struct {
		method, path string
		status       int
		want         string // body or Location
	}{
		{"GET", "/", 200, "root"},
		{"GET", "/index.html", 200, "root"},
		{"GET", "/dir/", 200, "dir"},
		{"GET", "/dir/index.html", 200, "dir"},
		{"GET", "/dir%2Findex.html", 200, "dir"},
		{"GET", "/dir/a%20b.txt", 200, "a b"},
		{"GET", "/dir?q=1", 301, "./dir/?q=1"},
		{"GET", "/a:b", 301, "./a:b/"},
		{"GET", "/dir/a%20b.txt/", 301, "../a%20b.txt"},
		{"GET", "/empty/", 404, "404 page not found\n"},
		{"GET", "/nothing", 404, "404 page not found\n"},
		{"GET", "/../../a.wasm", 404, "404 page not found\n"},
		{"POST", "/nothing", 404, "404 page not found\n"},
		{"POST", "/", 405, "405 method not allowed\n"},
		{"PUT", "/dir/", 405, "405 method not allowed\n"},
		{"OPTIONS", "/dir", 405, "405 method not allowed\n"},
	} {
		resp := askSite(s, tt.method, tt.path)
		got := bodyOf(t, resp)
		if tt.status == 301 {
			got = resp.Header.Get("Location")
		}
		if resp.StatusCode != tt.status || got != tt.want || (tt.status == 405) != (resp.Header.Get("Allow") == "GET, HEAD") {
			t.Errorf("%s %s: %d %q %v, want %d %q", tt.method, tt.path, resp.StatusCode, got, resp.Header, tt.status, tt.want)
		}
	}
	// A path rewritten by a middleware is served directly, because a redirect would be relative to the client's path.
	for _, to := range []string{"/", "/index.html", "/dir", "/dir/"} {
		if resp := askSite(s.handlerFor("/app/orders/7", "/app/orders/7"), "GET", to); resp.StatusCode != 200 {
			t.Errorf("/app/orders/7 as %s: %d %v", to, resp.StatusCode, resp.Header)
		}
	}
}

func TestStaticSiteRedirectsStayUnderRoutePrefix(t *testing.T) {
	s := packedSite(t, perigee.Manifest{}, map[string]string{"index.html": "root", "dir/index.html": "dir"})
	for _, tt := range [][3]string{{"/docs", "/", "./docs/"}, {"/docs/", "/", ""}, {"/docs/dir", "/dir", "./dir/"}, {"/docs/dir/", "/dir/", ""}} {
		if resp := askSite(s.handlerFor(tt[0], tt[1]), "GET", tt[1]); resp.Header.Get("Location") != tt[2] {
			t.Errorf("%s as %s: %d %v, want %q", tt[0], tt[1], resp.StatusCode, resp.Header, tt[2])
		}
	}
}

// A missing path gets the fallback if it looks like a page, and a 404 otherwise.
func TestStaticSiteServesFallbackForMissingPagesBut404ForAssets(t *testing.T) {
	s := packedSite(t, perigee.Manifest{Fallback: "./app.html", NotFound: "404.html"}, map[string]string{"app.html": "app", "404.html": "gone", "a.js": "a", "empty/x.js": ""})
	for path, want := range map[string]string{
		"/": "200 app", "/orders/7": "200 app", "/orders/7/": "200 app", "/users/jane.doe": "200 app", "/old.html": "200 app", "/empty": "200 app", "/a.js": "200 a",
		"/b.js": "404 gone", "/x/logo.png": "404 gone", "/.well-known/change-password": "404 gone", "/.env": "404 gone", "/x/.git/config": "404 gone",
	} {
		resp := askSite(s, "GET", path)
		if got := fmt.Sprint(resp.StatusCode, " ", bodyOf(t, resp)); got != want || (want[0] != '2' && resp.Header.Get("Etag") != "") {
			t.Errorf("%s: %s %v, want %s", path, got, resp.Header, want)
		}
	}
	tag := askSite(s, "GET", "/app.html").Header.Get("Etag")
	if resp := askSite(s, "GET", "/orders/7", "If-None-Match", tag); resp.StatusCode != 304 {
		t.Errorf("the fallback again: %d", resp.StatusCode)
	}
	if resp := askSite(s, "HEAD", "/b.js"); resp.StatusCode != 404 || bodyOf(t, resp) != "" || resp.Header.Get("Content-Type") != "text/html; charset=utf-8" {
		t.Errorf("HEAD of what is not there: %d %v", resp.StatusCode, resp.Header)
	}
	if resp := askSite(s, "POST", "/orders"); resp.StatusCode != 405 {
		t.Errorf("a form sent to a page: %d", resp.StatusCode)
	}
}

func TestSiteContentTypeFollowsExtension(t *testing.T) {
	want := map[string]string{
		"a.HTML": "text/html; charset=utf-8", "a.js": "text/javascript; charset=utf-8", "a.js.map": "application/json", "a.webmanifest": "application/manifest+json",
		"a.md": "text/markdown; charset=utf-8", "a.rss": "application/rss+xml", "a.atom": "application/atom+xml", "a.ttf": "font/ttf", "a.yaml": "application/yaml", "a.jsonld": "application/ld+json",
		".well-known/apple-app-site-association": "application/json", "plain": "text/plain; charset=utf-8", "a.unheard-of": "text/plain; charset=utf-8",
	}
	files := map[string]string{}
	for name := range want {
		files[name] = "{}"
	}
	s := packedSite(t, perigee.Manifest{}, files)
	for name, kind := range want {
		if resp := askSite(s, "GET", "/"+name); resp.Header.Get("Content-Type") != kind || bodyOf(t, resp) != "{}" {
			t.Errorf("%s: %d %v, want %s", name, resp.StatusCode, resp.Header, kind)
		}
	}
}

// A guest sets its caching headers before it knows whether the file exists.
func TestSiteMissingFileIsNotCacheable(t *testing.T) {
	s := packedSite(t, perigee.Manifest{}, map[string]string{"a.js": strings.Repeat("a", 10)})
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "max-age=86400")
		s.ServeHTTP(w, r)
	})
	if resp := askSite(h, "GET", "/a.js"); resp.Header.Get("Cache-Control") != "max-age=86400" {
		t.Errorf("a file: %v", resp.Header)
	}
	if resp := askSite(h, "GET", "/b.js"); resp.StatusCode != 404 || resp.Header.Get("Cache-Control") != "" {
		t.Errorf("no file: %d %v", resp.StatusCode, resp.Header)
	}
}

func TestFallbackForNavigationsIsNotAFileForEveryClient(t *testing.T) {
	s := packedSite(t, perigee.Manifest{}, map[string]string{"index.html": "app", "site.css": "p{}"})
	var err error
	if s.router, err = assets.New(s.files, &perigee.Manifest{Assets: perigee.Assets{NotFoundHandling: "single-page-application"}}); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]bool{"/site.css": true, "/api/orders": false} {
		r := httptest.NewRequest("GET", path, nil)
		r.Header.Set("Sec-Fetch-Mode", "navigate")
		if !s.hasFile(r) || s.hasFileForEveryClient(r) != want {
			t.Errorf("%s: a file for this request: %v, for every client: %v", path, s.hasFile(r), s.hasFileForEveryClient(r))
		}
	}
}

func TestFilesDoNotHideANamedEntrypoint(t *testing.T) {
	site := packedSite(t, perigee.Manifest{}, map[string]string{"index.html": "home"})
	for call, want := range map[string]bool{`{}`: true, `{"entrypoint":"default"}`: true, `%7B%22entrypoint%22%3A%22Admin%22%7D`: false} {
		r := httptest.NewRequest("GET", "/", nil)
		r.Header.Set("X-Perigee-Service", call)
		if got := site.hasFile(r); got != want {
			t.Errorf("%s is answered with a file: %v", call, got)
		}
	}
}
