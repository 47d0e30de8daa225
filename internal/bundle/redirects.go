package bundle

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// checkRedirects checks the routes that redirect.
func (c *manifestChecker) checkRedirects(m *perigee.Manifest) {
	if len(m.Routes) > maxRoutes { // checkRoutes reports it
		return
	}

	for i, r := range m.Routes {
		key := fmt.Sprintf("route[%d]", i)
		switch {
		case r.Redirect == "" && r.RedirectStatus != 0:
			c.addProblem(key+".redirect_status", "this key requires redirect: add it, or remove this key")
		case r.Redirect == "":
		case i == 0:
			c.addProblem(key+".redirect", "triggers, calls and probes use the first route, so it cannot redirect: put the function's own route first, or an empty [[route]] for its default host")
		case strings.Contains(r.Path, "*"):
			c.addProblem(key+".path", "a route already matches everything below its path: remove the '*'")
		case r.StripPrefix:
			c.addProblem(key+".strip_prefix", "a redirect always replaces the route's path: remove this key")
		case !slices.Contains([]int{0, 301, 302, 303, 307, 308}, r.RedirectStatus):
			c.addProblem(key+".redirect_status", "%d is not the status of a redirect: use 301, 302, 303, 307 or 308", r.RedirectStatus)
		default:
			c.addIfError(key+".redirect", manifest.CheckRedirect(m, r))
		}
	}
}

// withoutRedirects returns routes as an earlier release decodes them.
func withoutRedirects(routes []perigee.Route) []perigee.Route {
	routes = slices.Clone(routes)
	for i := range routes {
		routes[i].Redirect, routes[i].RedirectStatus = "", 0
	}
	return routes
}
