package worker

import (
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestRoutePrefixIsStripped(t *testing.T) {
	m := &perigee.Manifest{Name: "docs", Routes: []perigee.Route{
		{Path: "/docs", StripPrefix: true}, {Path: "/docs/raw"}, {Host: "a.example", Path: "/größe/", StripPrefix: true}, {Host: "b.example"},
		{Host: "*.fn.test", Path: "/app", StripPrefix: true},
	}}
	for _, tt := range []struct{ url, uri, path, prefix string }{
		{"http://docs.fn.test/docs/a?b=c", "/a?b=c", "/a", "/docs"},
		{"http://DOCS.fn.test.:8080/docs/a", "/a", "/a", "/docs"},
		{"http://docs.fn.test/docs", "/", "/", "/docs"},
		{"http://docs.fn.test/docs/", "/", "/", "/docs"},
		{"http://docs.fn.test/d%6Fcs/a%2Fb", "/a%2Fb", "/a/b", "/docs"},
		{"http://docs.fn.test/docs%2Fa", "/a", "/a", "/docs"},
		{"http://docs.fn.test/docs/raw/a", "/docs/raw/a", "/docs/raw/a", ""},
		{"http://docs.fn.test/docsier", "/docsier", "/docsier", ""},
		{"http://a.example/gr%C3%B6%C3%9Fe/x", "/x", "/x", "/gr%C3%B6%C3%9Fe"},
		{"http://tenant.fn.test/app/a", "/a", "/a", "/app"},
		{"http://docs.fn.test/app/a", "/app/a", "/app/a", ""},
		{"http://b.example/docs/a", "/docs/a", "/docs/a", ""},
		{"http://docs.internal/docs/a", "/docs/a", "/docs/a", ""}, // a node's own health check
	} {
		r := httptest.NewRequest("GET", tt.url, nil)
		r.RequestURI = r.URL.RequestURI()
		before := r.URL.String()
		got := stripRoutePrefix(m, &perigee.Desired{Domain: "fn.test"}, r)
		if got.RequestURI != tt.uri || got.URL.Path != tt.path || got.Header.Get(headerForwardedPrefix) != tt.prefix {
			t.Errorf("%s: %s %s %v, want %s %s %s", tt.url, got.RequestURI, got.URL.Path, got.Header, tt.uri, tt.path, tt.prefix)
		}
		if r.URL.String() != before || len(r.Header) > 0 {
			t.Errorf("%s: the request itself has changed: %s %v", tt.url, r.URL, r.Header)
		}
	}
}

func TestDomainStripsThePrefixOfTheFirstRoute(t *testing.T) {
	const host = "www.customer.example"
	fn := &perigee.Function{Name: "shops", Live: &perigee.Revision{Manifest: perigee.Manifest{
		Name:   "shops",
		Routes: []perigee.Route{{Path: "/app", StripPrefix: true}},
	}}}
	claim := &perigee.Domain{Host: host, Function: fn.Name, DomainProgress: perigee.DomainProgress{Verified: 1}}
	d := perigee.NewDesired(perigee.Desired{
		Functions: map[string]*perigee.Function{fn.Name: fn},
		Domains:   (*perigee.Domains)(nil).With(map[string][]*perigee.Domain{host: {claim}}),
	})

	if got := FunctionPath(&fn.Live.Manifest, d, httptest.NewRequest("GET", "https://"+host+"/app/cart", nil)); got != "/cart" {
		t.Errorf("the function sees %s", got)
	}
}
