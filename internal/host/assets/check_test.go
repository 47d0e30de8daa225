package assets

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
)

func siteWith(redirects string) fstest.MapFS {
	return fstest.MapFS{"index.html": {}, "down.html": {}, "admin/index.html": {}, "admin/app.js": {}, redirectsFile: {Data: []byte(redirects)}}
}

func TestRulesAreCheckedAgainstFilesWithBothServers(t *testing.T) {
	const clean = "{[] [] 0} <nil>"
	for _, c := range []struct{ release, redirects, want string }{
		{"0.8", "/admin/* /admin/index.html 200", clean},
		{"0.8", "/* /index.html 200", clean},
		{"0.7", "/admin/* /admin/index.html 200", "hides files (/admin/app.js)"},
		{"0.7", "/admin/users/* /admin/ 200", clean},
		{"0.8", "/admin/* /index.html 200", "stay public (/admin/app.js, /admin/index.html)"},
		{"0.8", "/* /admin/ 200", "stay public"},
		{"0.8", "/* /down.html 200", "write 200!"},
		{"0.7", "/* /down.html 200", "write 200!"},
		{"0.7", "/* /down.html 200!", "{[] [] 11} <nil>"},
		{"0.8", "/* /gone.html 200!", "/gone.html is not among"},

		{"0.8", "/a /b\n/b /admin\n/old/* /:splat\n/x/* https://other.example/x/:splat", clean},
		{"0.8", "/a /press\n/press /press?a 301!", ":2: this rule redirects forever (/a -> /press -> /press"},
		{"0.8", "/a /b\n/b /a", "forever"},
		{"0.8", "/admin/ /admin", "forever"},
		{"0.8", "/:page/ /:page", "forever (/admin"},
		{"0.8", "/docs/* /docs/:splat:splat:splat:splat", "forever"},
		{"0.8", "/* https://shop.example/:splat", "forever"},

		{"0.8", "https://a.example/* /:splat 301!", "[[route]] with host and redirect"},
		{"0.8", "/* /down.html 404", "not_found"},
		{"0.8", "/ /de 302 Language=de", "remove the condition"},
		{"0.8", "/store id=:id /blog/:id", "remove the condition"},
		{"0.8", "/a\n/api/* https://a.example/:splat 200", "\n_redirects:2: a rule with status 200"},
	} {
		for _, config := range []perigee.Assets{{}, {NotFoundHandling: "404-page"}} {
			m := &perigee.Manifest{Compatibility: c.release, Assets: config, Routes: []perigee.Route{{Host: "shop.example"}}}
			if got := fmt.Sprint(Check(siteWith(c.redirects), m)); !strings.Contains(got, c.want) {
				t.Errorf("%+v with %+v: got %s", c, config, got)
			}
		}
	}
}

func TestPageOfASinglePageAppIsNoMaintenancePage(t *testing.T) {
	for redirects, want := range map[string]string{
		"/* /down.html 200!":              "/down.html",
		"/* /admin/ 200!":                 "/admin/",
		"/* / 200!":                       "",
		"/* /200.html 200!":               "",
		"/admin/* /index.html 200!":       "",
		"/admin/* /admin/index.html 200!": "",
		"/admin/* /admin/ 200!":           "",
	} {
		files := siteWith(redirects)
		files["200.html"] = &fstest.MapFile{}
		rt, err := New(files, &perigee.Manifest{Compatibility: "0.9"})
		if err != nil {
			t.Fatal(err)
		}
		if got := rt.ForcedPage(&url.URL{Path: "/admin/app.js"}); got != want {
			t.Errorf("%s: got %q, want %q", redirects, got, want)
		}
	}
}

func TestRewriteCannotReachGuardedFilesThroughUncleanPath(t *testing.T) {
	m := &perigee.Manifest{Compatibility: "0.8", Assets: perigee.Assets{RunWorkerFirst: []string{"/admin/*"}}}
	rt, err := New(siteWith("/open/* /files/:splat 200!"), m)
	if err != nil {
		t.Fatal(err)
	}

	for _, path := range []string{"/open/../admin/app.js", "/open/%2e%2e%2fadmin/app.js"} {
		if got := route(rt, path); got != "307 /admin/app.js" {
			t.Errorf("%s: got %s", path, got)
		}
	}
}
