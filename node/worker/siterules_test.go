package worker

import (
	"cmp"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func TestSiteAppliesItsRuleFiles(t *testing.T) {
	files := packedSite(t, perigee.Manifest{}, map[string]string{
		"admin/index.html": "admin",
		"_redirects":       "/old/* /new/:splat 301\n/staff /admin/ 200\n/raw/* /:splat 200",
		"_headers":         "/admin/*\n X-Frame-Options: DENY",
	}).files

	for _, c := range []struct {
		path, want    string
		beforeProgram bool
	}{
		{"/old/a%2Fb?c", "301 /docs/new/a%2Fb?c ", true},
		{"/staff", "200  admin", true},
		{"/admin/", "200 DENY admin", true},
		{"//%61dmin/", "200 DENY admin", true},
		{"/_redirects", "404 ", false},
		{"/_REDIRECTS", "404 ", false},
		{"/a/../%5Fheaders", "404 ", false},
		{"/raw/_headers", "404 ", true},
	} {
		rev := &perigee.Revision{Manifest: perigee.Manifest{Files: "public"}}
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

func TestStoredRevisionLoadsWithoutItsInvalidRules(t *testing.T) {
	headers := "X-Early: 1\n/*\n  X-Frame-Options: DENY\n  no colon\n  X-Next: kept\n*.js\n  X-Frame-Options: ALLOW\n"
	files := packedSite(t, perigee.Manifest{}, map[string]string{
		"a.txt":      "a",
		"_headers":   headers,
		"_redirects": strings.Repeat("/a /b 418\n", 50) + "/old /new 301",
	}).files

	for _, m := range []perigee.Manifest{
		{Files: "public"},
		{Files: "public", Compatibility: "0.6"},
		{Files: "public", Assets: perigee.Assets{NotFoundHandling: "404-page"}},
	} {
		transports, err := new(bindings).newGuestTransports(&perigee.Revision{Manifest: m}, &bundle.Bundle{Files: files})
		if err != nil {
			t.Fatal(err)
		}

		site := transports.staticFiles
		if err := site.skippedRules(); err == nil || !strings.Contains(err.Error(), "_headers:4") {
			t.Errorf("the skipped rules are %v", err)
		}
		resp := askSite(site, "GET", "/a.txt")
		if got := fmt.Sprint(resp.StatusCode, resp.Header["X-Frame-Options"], resp.Header["X-Next"]); got != "200 [DENY] [kept]" {
			t.Errorf("a file has %s", got)
		}
		if got := askSite(site, "GET", "/old").Header.Get("Location"); got != "/new" {
			t.Errorf("the redirect leads to %q", got)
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
	for _, c := range []struct{ redirects, path, want string }{
		{"/admin/* /admin/index.html 200", "/admin/app.js", "200 script"},
		{"/admin/* /admin/index.html 200", "/admin/users/7", "200 admin"},
		{"/admin/* /admin/ 200\n/admin/app.js /new.js", "/admin/app.js", "302 /new.js"},
		{"/admin/app.js /down.html 200", "/admin/app.js", "200 down"},
		{"/* /down.html 200!", "/admin/app.js", "200 down"},
		{"/* /down.html 200!", "/", "200 down"},
		{"/* /index.html 200!", "/admin/", "200 home"},
	} {
		for _, kind := range kinds {
			if got := siteResponse(t, perigee.Manifest{Assets: kind, Compatibility: manifest.CurrentCompatibility}, c.redirects, c.path); got != c.want {
				t.Errorf("%+v with %+v: got %q", c, kind, got)
			}
		}
	}
}

func TestUpgradePublishesNoFileThatARewriteHasHidden(t *testing.T) {
	withAssets := perigee.Assets{NotFoundHandling: "404-page"}
	for _, c := range []struct {
		release string
		assets  perigee.Assets
		want    string
	}{
		{"", withAssets, "200 down"},
		{"0.7", withAssets, "200 down"},
		{"0.7", perigee.Assets{}, "200 down"},
		{"0.6", perigee.Assets{}, "200 script"}, // its rules had no effect
		{"0.8", withAssets, "200 script"},
		{"0.8", perigee.Assets{}, "200 script"},
	} {
		m := perigee.Manifest{Assets: c.assets, Compatibility: c.release}
		if got := siteResponse(t, m, "/admin/* /down.html 200", "/admin/app.js"); got != c.want {
			t.Errorf("%+v: got %q", c, got)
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
