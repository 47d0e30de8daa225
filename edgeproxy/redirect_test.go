package edgeproxy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee"
)

func TestRouteRedirectsWithoutRunningTheFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newProtectedSite(t, func(m *perigee.Manifest) {
			m.Routes = []perigee.Route{
				{Host: testHost},
				{Host: testHost, Path: "/blog/feed"},
				{Host: testHost, Path: "/blog", Redirect: "/news", RedirectStatus: 302},
				{Host: testHost, Path: "/café/", Redirect: "/"},
				{Host: "*.example.com", Redirect: "https://example.org"},
				{Redirect: "https://example.org/shop/"},
			}
		})
		for url, want := range map[string]string{
			testHost + "/blog":                  "302 /news",
			testHost + "/blog/":                 "302 /news/",
			testHost + "/%62log/a%2Fb?c=%20":    "302 /news/a%2Fb?c=%20",
			testHost + "/blogs":                 "401 ",
			testHost + "/blog/feed":             "401 ",
			testHost + "/caf%C3%A9//other.test": "308 /other.test",
			"WWW.example.com:443/@other.test":   "308 https://example.org/@other.test",
			"hello.fn.test/":                    "308 https://example.org/shop/",
			"hello.fn.test/a":                   "308 https://example.org/shop/a",
		} {
			host, path, _ := strings.Cut(url, "/")
			rec := fetched(s.gateway, "GET", "/"+path, "Host", host)
			equal(t, url, fmt.Sprint(rec.Code, " ", rec.Header().Get("Location")), want)
		}
		equal(t, "runs", s.runs.Load(), 0)

		call := request("GET", "/blog", nil).WithContext(perigee.WithCall(t.Context(), 1, "shop"))
		equal(t, "status of a call", sendTo(s.gateway, call, Target{Function: "hello"}).Code, http.StatusOK)
	})
}
