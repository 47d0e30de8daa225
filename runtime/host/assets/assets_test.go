package assets

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
)

func newRouter(t *testing.T, files fstest.MapFS, config perigee.Assets) *Router {
	t.Helper()
	rt, err := New(files, &perigee.Manifest{Assets: config})
	if err == nil {
		err = rt.Skipped()
	}
	if err != nil {
		t.Fatal(err)
	}
	return rt
}

func route(rt *Router, path string) string {
	result := rt.Route(httptest.NewRequest("GET", path, nil))
	return fmt.Sprint(result.Status, " ", result.File+result.Location)
}

// TestHTMLHandlingMatchesCloudflare compares with responses that testdata/record.mjs recorded from Cloudflare's asset
// server.
func TestHTMLHandlingMatchesCloudflare(t *testing.T) {
	recorded, err := os.ReadFile("testdata/workerd.txt")
	if err != nil {
		t.Fatal(err)
	}
	names, cases, _ := strings.Cut(string(recorded), "\n")
	files := fstest.MapFS{}
	for name := range strings.FieldsSeq(names) {
		files[name] = &fstest.MapFile{}
	}
	for line := range strings.Lines(cases) {
		f := strings.SplitN(strings.TrimSpace(line), " ", 3)
		if got := route(newRouter(t, files, perigee.Assets{HTMLHandling: f[0], NotFoundHandling: "404-page"}), f[1]); got != f[2] {
			t.Errorf("%s %s: got %s, want %s", f[0], f[1], got, f[2])
		}
	}
}

func TestPathAndConfigDecideWhetherAssetsOrFunctionRespond(t *testing.T) {
	files := fstest.MapFS{"index.html": {}, "admin/a.txt": {}, "admin/open/a.txt": {}}
	guarded := []string{"/admin/*", "!/admin/open/*"}
	for _, tt := range []struct {
		path, mode string
		config     perigee.Assets
		want       bool
	}{
		{"/admin/a.txt", "", perigee.Assets{}, true},
		{"/none", "cors", perigee.Assets{}, false},
		{"/none", "navigate", perigee.Assets{}, true},
		{"/none", "navigate", perigee.Assets{NoNavigation: true}, false},
		{"/none", "", perigee.Assets{RunWorkerFirst: guarded}, true},
		{"/admin/a.txt", "navigate", perigee.Assets{RunWorkerFirst: guarded}, false},
		{"/%61dmin/a.txt", "", perigee.Assets{RunWorkerFirst: guarded}, false},
		{"/admin/open/a.txt", "", perigee.Assets{RunWorkerFirst: guarded}, true},
	} {
		tt.config.NotFoundHandling = "single-page-application"
		r := httptest.NewRequest("GET", tt.path, nil)
		r.Header.Set("Sec-Fetch-Mode", tt.mode)
		if got := newRouter(t, files, tt.config).Handles(r); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}

func TestRedirectsAndHeadersFilesAreApplied(t *testing.T) {
	rt := newRouter(t, fstest.MapFS{
		"a.txt":       {},
		redirectsFile: {Data: []byte("\ufeff/alias /a.txt 200\r\n/old/* /:splat 301 # moved\r\n/old/x /shadowed\r\n/é /a.txt\r\n")},
		headersFile:   {Data: []byte("/*\n  X-A: 1\n/:name\n  x-a: :name\n  ! Cache-Control\nhttps://other.example/*\n  X-A: 3\n")},
	}, perigee.Assets{})
	for path, want := range map[string]string{
		"/alias": "200 a.txt", "/old/x?q": "301 /x?q", "/old//host": "301 /host", "/%C3%A9": "302 /a.txt", "/_headers": "404 ", "/x/../a.txt": "307 /a.txt",
	} {
		if got := route(rt, path); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
	h := http.Header{"X-A": {"default"}, "Cache-Control": {"no-cache"}}
	rt.SetHeaders(h, httptest.NewRequest("GET", "/a.txt", nil))
	if got := fmt.Sprint(h); got != "map[Cache-Control:[] X-A:[1 a.txt]]" {
		t.Errorf("headers: %s", got)
	}
	for text, file := range map[string]string{"/a": redirectsFile, "/a /b 418": redirectsFile, "/a https://b 200": redirectsFile, "X-A: 1": headersFile} {
		if _, err := Check(fstest.MapFS{file: {Data: []byte("\n" + text)}}, &perigee.Manifest{}); err == nil || !strings.HasPrefix(err.Error(), file+":2: ") {
			t.Errorf("%q: error %v", text, err)
		}
	}
}

func FuzzRules(f *testing.F) {
	f.Add("/a/:b/* /:splat/:b 200", "/*\nA: :splat", "/a/b/c")
	f.Add("/* /:splat", "", "//")
	f.Fuzz(func(t *testing.T, redirects, headers, path string) {
		files := fstest.MapFS{"404.html": {}, redirectsFile: {Data: []byte(redirects)}, headersFile: {Data: []byte(headers)}}
		m := &perigee.Manifest{Assets: perigee.Assets{NotFoundHandling: "404-page"}}
		rt, err := New(files, m)
		if err != nil {
			t.Fatal(err)
		}
		if _, refusal := Check(files, m); refusal == nil && rt.Skipped() != nil {
			t.Fatalf("the deploy accepts a rule that a node skips: %v", rt.Skipped())
		}
		r := &http.Request{Method: "GET", URL: &url.URL{Path: path}}
		rt.SetHeaders(http.Header{}, r)
		if file := rt.Route(r).File; file != "" && file != "404.html" {
			t.Errorf("served %q", file)
		}
	})
}

func TestDeployedRulesKeepLoadingAndSendNoPassword(t *testing.T) {
	rt := newRouter(t, fstest.MapFS{
		"_headers":   {Data: []byte("/*\n  basic-auth: team:sesame\n  X-A: b")},
		"_redirects": {Data: []byte("# earlier releases saw only a comment\r/a /b 301!")},
	}, perigee.Assets{})

	h := http.Header{}
	rt.SetHeaders(h, httptest.NewRequest("GET", "/a", nil))
	if len(h) != 1 || h.Get("X-A") != "b" {
		t.Errorf("got %v", h)
	}
}
