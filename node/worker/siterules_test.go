package worker

import (
	"cmp"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
)

func TestSiteAppliesItsRuleFilesFromCompatibility07(t *testing.T) {
	files := packedSite(t, perigee.Manifest{}, map[string]string{
		"admin/index.html": "admin",
		"_redirects":       "/old/* /new/:splat 301\n/staff /admin/ 200\n/raw/* /:splat 200",
		"_headers":         "/admin/*\n X-Frame-Options: DENY",
	}).files

	for _, c := range []struct {
		release, path, want string
		beforeProgram       bool
	}{
		{"0.7", "/old/a%2Fb?c", "301 /docs/new/a%2Fb?c ", true},
		{"0.7", "/staff", "200  admin", true},
		{"0.7", "/admin/", "200 DENY admin", true},
		{"0.7", "//%61dmin/", "200 DENY admin", true},
		{"0.7", "/_redirects", "404 ", false},
		{"0.7", "/_REDIRECTS", "404 ", false},
		{"0.7", "/a/../%5Fheaders", "404 ", false},
		{"0.7", "/raw/_headers", "404 ", true},
		{"0.6", "/old/a", "404 ", false},
		{"0.6", "/admin/", "200  admin", true},
		{"0.6", "/_redirects", "200  /old", true},
	} {
		rev := &perigee.Revision{Manifest: perigee.Manifest{Files: "public", Compatibility: c.release}}
		transports, err := new(bindings).newGuestTransports(rev, &bundle.Bundle{Files: files})
		if err != nil {
			t.Fatal(err)
		}

		resp := askSite(transports.staticFiles, "GET", c.path, headerForwardedPrefix, "/docs")
		got := fmt.Sprintf("%d %s%s %s", resp.StatusCode, resp.Header.Get("Location"), resp.Header.Get("X-Frame-Options"), bodyOf(t, resp))
		beforeProgram := transports.staticFiles.hasFile(httptest.NewRequest("GET", c.path, nil))
		if !strings.HasPrefix(got, c.want) || beforeProgram != c.beforeProgram {
			t.Errorf("%+v: got %q, %v", c, got, beforeProgram)
		}
	}
}

// siteResponse returns the status, the location and the body with which a function's files answer a GET request.
func siteResponse(t *testing.T, m perigee.Manifest, redirects, path string) string {
	t.Helper()
	files := packedSite(t, perigee.Manifest{}, map[string]string{
		"index.html":       "home",
		"down.html":        "down",
		"404.html":         "lost",
		"admin/index.html": "admin",
		"admin/app.js":     "script",
		"_redirects":       redirects,
	}).files

	m.Files = "public"
	transports, err := new(bindings).newGuestTransports(&perigee.Revision{Manifest: m}, &bundle.Bundle{Files: files})
	if err != nil {
		t.Fatal(err)
	}

	w, r := httptest.NewRecorder(), httptest.NewRequest("GET", cmp.Or(strings.TrimPrefix(path, "/prefix"), "/"), nil)
	transports.nextHandlerFor(path, r.URL.Path).ServeHTTP(w, r)
	return fmt.Sprintf("%d %s%s", w.Code, w.Header().Get("Location"), w.Body)
}

func TestRewritesSkipFilesUnlessForcedOnEveryKindOfSite(t *testing.T) {
	kinds := []perigee.Assets{{}, {NotFoundHandling: "404-page"}, {NotFoundHandling: "single-page-application", Pages: true}}
	for _, c := range []struct{ release, redirects, path, want string }{
		{"0.8", "/admin/* /admin/index.html 200", "/admin/app.js", "200 script"},
		{"0.8", "/admin/* /admin/index.html 200", "/admin/users/7", "200 admin"},
		{"0.8", "/admin/* /admin/ 200\n/admin/app.js /new.js", "/admin/app.js", "302 /new.js"},
		{"0.8", "/admin/app.js /down.html 200", "/admin/app.js", "200 down"},
		{"0.7", "/admin/* /admin/ 200", "/admin/app.js", "200 admin"},
		{"0.8", "/* /down.html 200!", "/admin/app.js", "200 down"},
		{"0.7", "/* /down.html 200!", "/", "200 down"},
		{"0.8", "/* /index.html 200!", "/admin/", "200 home"},
	} {
		for _, kind := range kinds {
			if got := siteResponse(t, perigee.Manifest{Compatibility: c.release, Assets: kind}, c.redirects, c.path); got != c.want {
				t.Errorf("%+v with %+v: got %q", c, kind, got)
			}
		}
	}
}

func TestSiteWithoutProgramKeepsItsNamedPagesAndItsPrefix(t *testing.T) {
	m := perigee.Manifest{Wasm: bundle.SiteWasm, Fallback: "admin/index.html", NotFound: "404.html"}
	m.Assets.HTMLHandling = "auto-trailing-slash"

	for path, want := range map[string]string{
		"/down":    "200 down",
		"/@ada/7":  "200 admin",
		"/old.js":  "404 lost",
		"/prefix":  "301 ./prefix/",
		"/prefix/": "200 home",
	} {
		if got := siteResponse(t, m, "", path); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}
