package assets

import (
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee"
)

func TestFilesAreServedOnlyBelowTheBasePath(t *testing.T) {
	files := fstest.MapFS{
		"index.html": {},
		"page.html":  {},
		"_redirects": {Data: []byte("/docs/old /docs/page 301\n/docs/alias /docs/page 200\n/outside /docs/ 301")},
	}
	for _, tt := range []struct{ html, notFound, path, want string }{
		{path: "/docs/", want: "200 index.html"},
		{path: "/docs", want: "307 /docs/"},
		{path: "/docs/page", want: "200 page.html"},
		{path: "/docs/page.html?a", want: "307 /docs/page?a"},
		{path: "/%64ocs/page", want: "307 /docs/page"},
		{path: "/docs/old", want: "301 /docs/page"},
		{path: "/docs/alias", want: "200 page.html"},
		{path: "/page", want: "404 "},
		{path: "/docspage", want: "404 "},
		{path: "/docs/../page", want: "404 "},
		{path: "/outside", want: "404 "},
		{html: "drop-trailing-slash", path: "/docs", want: "200 index.html"},
		{html: "drop-trailing-slash", path: "/docs/", want: "307 /docs"},
		{notFound: "single-page-application", path: "/docs/a/b", want: "200 index.html"},
		{notFound: "single-page-application", path: "/a/b", want: "404 "},
	} {
		rt := newRouter(t, files, perigee.Assets{BasePath: "/docs", HTMLHandling: tt.html, NotFoundHandling: tt.notFound})
		if got := route(rt, tt.path); got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}
