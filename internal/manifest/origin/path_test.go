package origin_test

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

func TestOutboundURLPathKeepsItsOriginalPercentEncoding(t *testing.T) {
	for target, want := range map[string]string{
		"/a%2Fb|c[1]?q=|":    "/a%2Fb|c[1]?q=|",
		"/100%":              "/100%",
		"/a%2Fb/%zz%4?q=%#%": "/a%2Fb/%zz%4?q=%",
		"/a#100%":            "/a",
		"/a%2Fb":             "/a%2Fb",
		"//a%2Fb|c":          "//a%2Fb%7Cc",
		"/a b|c":             "/a%20b%7Cc",
	} {
		u, err := origin.ParseURL("http://example.com" + target)
		if err != nil {
			t.Fatal(err)
		}
		if origin.KeepRawPath(u); u.RequestURI() != want {
			t.Errorf("%s is sent as %s, want %s", target, u.RequestURI(), want)
		}
	}
}
