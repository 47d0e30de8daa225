package manifest

import (
	"net/url"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func FuzzClientCannotChooseTheTargetsHost(f *testing.F) {
	for _, seed := range []string{"/old//other.test", `/old/\other.test`, "/old%2F.other.test", "/%6fld/@other.test?a#b", "/old/%0d%0a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, uri string) {
		u, err := url.ParseRequestURI(uri)
		if err != nil {
			return
		}

		for target, host := range map[string]string{"/": "", "https://example.com": "example.com"} {
			m := &perigee.Manifest{Routes: []perigee.Route{{Host: "a.test", Path: "/old", Redirect: target}}}
			status, location := FindRedirect(m, "", "a.test", u)
			location, _, _ = strings.Cut(location, "?")
			got, err := url.Parse(location)
			if status != 0 && (err != nil || got.Host != host || strings.Contains(location, `\`)) {
				t.Errorf("%q redirects to %q", uri, location)
			}
		}
	})
}
