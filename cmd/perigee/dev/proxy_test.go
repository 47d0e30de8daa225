package dev

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func TestLocalhostLeadsToTheFunctionsOwnAddress(t *testing.T) {
	wildcard, home := perigee.Route{Host: "*.shop.test"}, perigee.Route{Host: "shop.test"}
	moved := perigee.Route{Host: "*.old.test", Redirect: "https://shop.test"}
	api := perigee.Route{Host: "shop.test", Path: "/api"}
	for _, c := range []struct {
		routes    []perigee.Route
		url, want string
	}{
		{[]perigee.Route{wildcard, home}, "http://localhost:8080/", "shop.test"},
		{[]perigee.Route{wildcard, home}, "http://Acme.localhost:8080/", "acme.shop.test"},
		{[]perigee.Route{wildcard}, "http://localhost:8080/", "wildcard.shop.test"},
		{[]perigee.Route{wildcard, api}, "http://localhost:8080/api/orders", "shop.test"},
		{[]perigee.Route{wildcard, api}, "http://localhost:8080/", "wildcard.shop.test"},
		{[]perigee.Route{wildcard, {Host: "www.test", Redirect: "https://shop.test"}, home}, "http://localhost:8080/", "shop.test"},
		{[]perigee.Route{home, moved, wildcard}, "http://acme.localhost:8080/", "acme.shop.test"},
		{[]perigee.Route{{}, wildcard}, "http://shop.localhost:8080/", "shop.localhost"},
		{[]perigee.Route{home}, "http://acme.localhost:8080/", "shop.test"},
	} {
		fn := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{Name: "shop", Routes: c.routes}}}
		d := perigee.NewDesired(perigee.Desired{Domain: "localhost", Functions: map[string]*perigee.Function{"shop": fn}})
		if got := routeHostFor(d, fn, httptest.NewRequest(http.MethodGet, c.url, nil), false); got != c.want {
			t.Errorf("%s with the routes %v goes to %s, want %s", c.url, c.routes, got, c.want)
		}

		first := manifest.SampleHost(fn.Routes(d.Domain)[0].Host)
		if got := routeHostFor(d, fn, httptest.NewRequest(http.MethodGet, "http://localhost:8080/", nil), true); got != first {
			t.Errorf("with --route-host and the routes %v, localhost goes to %s, want %s", c.routes, got, first)
		}
	}
}
