package worker

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// headerForwardedPrefix carries the stripped path prefix, which functions need to generate links.
const headerForwardedPrefix = "X-Forwarded-Prefix"

// stripRoutePrefix returns the request with the route's prefix removed if the route sets strip_prefix. It does not modify
// r.
func stripRoutePrefix(m *perigee.Manifest, d *perigee.Desired, r *http.Request) *http.Request {
	prefix := routePrefixToStrip(m, d, r)
	if prefix == "" {
		return r
	}
	out := *r
	u := *r.URL
	u.Path, u.RawPath = ensureLeadingSlash(u.Path[len(prefix):]), ensureLeadingSlash(trimEscapedPrefix(u.EscapedPath(), len(prefix)))
	out.URL, out.RequestURI, out.Header = &u, u.RequestURI(), maps.Clone(r.Header)
	out.Header[headerForwardedPrefix] = []string{(&url.URL{Path: prefix}).EscapedPath()}
	return &out
}

// FunctionPath returns the path of a request as the function sees it.
func FunctionPath(m *perigee.Manifest, d *perigee.Desired, r *http.Request) string {
	return ensureLeadingSlash(r.URL.Path[len(routePrefixToStrip(m, d, r)):])
}

// routePrefixToStrip returns the prefix to strip, based on the longest matching route.
func routePrefixToStrip(m *perigee.Manifest, d *perigee.Desired, r *http.Request) (prefix string) {
	if !slices.ContainsFunc(m.Routes, func(r perigee.Route) bool { return r.StripPrefix }) {
		return ""
	}

	host, longest := strings.ToLower(strings.TrimSuffix((&url.URL{Host: r.Host}).Hostname(), ".")), -1
	isOnHost := func(route perigee.Route) bool {
		return route.Host == host || (route.Host == "" && host == m.Name+"."+d.Domain)
	}
	routes := m.Routes
	if route, ok := m.DomainRoute(); ok && d.ServedDomain(host) != nil {
		route.Host = host
		routes = []perigee.Route{route}
	} else if !slices.ContainsFunc(routes, isOnHost) {
		host = manifest.WildcardOf(host)
		if m.PreviewLabels {
			host = m.Name + "." + d.Domain
		}
	}

	for _, route := range routes {
		own := strings.TrimSuffix(route.Path, "/")
		rest, ok := strings.CutPrefix(r.URL.Path, own)
		matchesWholeSegments := ok && (rest == "" || rest[0] == '/')
		if !matchesWholeSegments || len(own) <= longest {
			continue
		}
		if isOnHost(route) {
			longest, prefix = len(own), ""
			if route.StripPrefix {
				prefix = own
			}
		}
	}
	return prefix
}

// ensureLeadingSlash returns a path that begins with a slash.
func ensureLeadingSlash(path string) string {
	if strings.HasPrefix(path, "/") {
		return path
	}
	return "/" + path
}

// trimEscapedPrefix removes the first n decoded bytes from a percent-encoded path.
func trimEscapedPrefix(path string, n int) string {
	for ; n > 0; n-- {
		if path[0] == '%' {
			path = path[2:]
		}
		path = path[1:]
	}
	return path
}
