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
	const clean = "{[] []} <nil>"
	for _, c := range []struct{ redirects, want string }{
		{"/admin/* /admin/index.html 200", clean},
		{"/* /index.html 200", clean},
		{"/admin/users/* /admin/ 200", clean},
		{"/admin/* /index.html 200", "stay public (/admin/app.js, /admin/index.html)"},
		{"/* /admin/ 200", "stay public"},
		{"/* /down.html 200", "write 200!"},
		{"/* /down.html 200!", clean},
		{"/* /gone.html 200!", "/gone.html is not among"},

		{"/a /b\n/b /admin\n/old/* /:splat\n/x/* https://other.example/x/:splat", clean},
		{"/a /press\n/press /press?a 301!", ":2: this rule redirects forever (/a -> /press -> /press"},
		{"/a /b\n/b /a", "forever"},
		{"/admin/ /admin", "forever"},
		{"/:page/ /:page", "forever (/admin"},
		{"/docs/* /docs/:splat:splat:splat:splat", "forever"},
		{"/* https://shop.example/:splat", "forever"},

		{"https://a.example/* /:splat 301!", "[[route]] with host and redirect"},
		{"/* /down.html 404", "not_found"},
		{"/ /de 302 Language=de", "remove the condition"},
		{"/store id=:id /blog/:id", "remove the condition"},
		{"/a\n/api/* https://a.example/:splat 200", "\n_redirects:2: a rule with status 200"},
	} {
		for _, config := range []perigee.Assets{{}, {NotFoundHandling: "404-page"}} {
			m := &perigee.Manifest{Assets: config, Routes: []perigee.Route{{Host: "shop.example"}}}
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
		rt, err := New(files, &perigee.Manifest{})
		if err != nil {
			t.Fatal(err)
		}
		if got := rt.ForcedPage(&url.URL{Path: "/admin/app.js"}); got != want {
			t.Errorf("%s: got %q, want %q", redirects, got, want)
		}
	}
}

func TestRewriteCannotReachGuardedFilesThroughUncleanPath(t *testing.T) {
	m := &perigee.Manifest{Assets: perigee.Assets{RunWorkerFirst: []string{"/admin/*"}}}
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

func TestUnusableRuleFileIsSkippedByANodeAndRefusedByADeploy(t *testing.T) {
	for want, files := range map[string]fstest.MapFS{
		"larger than":    {redirectsFile: {Data: make([]byte, maxRulesFileBytes+1)}},
		"is a directory": {headersFile + "/a.txt": {}},
	} {
		m := &perigee.Manifest{Assets: perigee.Assets{NotFoundHandling: "404-page"}}
		if _, err := New(files, m); err != nil {
			t.Errorf("a node says %v", err)
		}
		if _, err := Check(files, m); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a deploy says %v, want %q", err, want)
		}
	}
}
