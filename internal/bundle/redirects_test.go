package bundle

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestRedirectsAndPasswordsAreCheckedAndWaitForAllNodes(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"password_secret = 'PASSWORD'", ""},
		{"password_secret = 'open sesame'", "names a secret"},
		{"route = [{host = 'a.test'}, {host = 'www.a.test', redirect = 'https://a.test'}]", ""},
		{"route = [{host = 'www.a.test'}, {host = '*.a.test', redirect = 'https://www.a.test'}]", ""},
		{"route = [{path = '/docs/v2'}, {path = '/docs', redirect = '/docs/v2', redirect_status = 301}]", ""},
		{"route = [{}, {path = '/docs', redirect = '/docs/v2'}]", "forever"},
		{"route = [{}, {path = '/a', redirect = '/b'}, {path = '/b', redirect = '/a'}]", "forever"},
		{"route = [{}, {host = '*.a.test', redirect = 'https://www.a.test'}]", "forever"},
		{"route = [{path = '/a', redirect = '/b'}]", "first route"},
		{"route = [{}, {path = '/a', redirect = 'a.test'}]", "invalid target"},
		{"route = [{}, {path = '/a', redirect = '//a.test'}]", "invalid target"},
		{"route = [{}, {path = '/a', redirect = '/b?c'}]", "appended"},
		{"route = [{}, {path = '/a/*', redirect = '/b'}]", "everything below"},
		{"route = [{}, {path = '/a', redirect = '/b c'}]", "percent-encode"},
		{"route = [{}, {path = '/a', redirect = '/b', redirect_status = 200}]", "use 301"},
		{"route = [{}, {path = '/a', redirect = '/b', strip_prefix = true}]", "always replaces"},
		{"route = [{redirect_status = 301}]", "requires redirect"},
	} {
		m, _, err := DecodeManifest("f.toml", []byte("name = 'a'\nwasm = 'a.wasm'\n"+c.text))
		if err != nil {
			t.Fatal(err)
		}

		if err := CheckManifest(m, nil); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.text, err, c.want)
		}
		if err := CheckStoredManifest(m); err != nil {
			t.Errorf("%s: the record is refused for a key that earlier releases ignore: %v", c.text, err)
		}
	}
}

func TestEnvironmentInheritsNoRedirectToProduction(t *testing.T) {
	got := RoutesOnDefaultHost([]perigee.Route{
		{Host: "a.test", Path: "/shop"},
		{Host: "www.a.test", Redirect: "https://a.test"},
		{Host: "a.test", Path: "/buy", Redirect: "https://a.test/shop"},
		{Host: "a.test", Path: "/store", Redirect: "/shop"},
	})
	if want := []perigee.Route{{Path: "/shop"}, {Path: "/store", Redirect: "/shop"}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
