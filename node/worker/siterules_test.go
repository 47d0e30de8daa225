package worker

import (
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
