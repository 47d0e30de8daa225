package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// This file checks and applies the manifest key route[].redirect. It does no I/O.

// RedirectReason is the routing reason of a redirect, in receipts and explanations.
const RedirectReason = "redirect"

const (
	maxTargetBytes = 2000
	maxChain       = 20 // browsers follow no more redirects than this
)

// AnyRedirect reports whether one of the routes redirects.
func AnyRedirect(routes []perigee.Route) bool {
	return slices.ContainsFunc(routes, func(r perigee.Route) bool { return r.Redirect != "" })
}

// FindRedirect returns the response to a request that was routed to a manifest's function. host is the result of Desired.RouteHost.
// The status is 0 if the request's route does not redirect.
func FindRedirect(m *perigee.Manifest, domain, host string, u *url.URL) (status int, location string) {
	route := match(m, domain, host, cmp.Or(u.Path, "/"))
	if route.Redirect == "" {
		return 0, ""
	}

	// The rest follows exactly one slash, so that it can neither extend the target's host nor turn a path into //host.
	location = route.Redirect
	if rest := skipDecoded(u.EscapedPath(), len(cmp.Or(route.Path, "/"))); rest != "" {
		location = strings.TrimSuffix(location, "/") + "/" + strings.TrimLeft(rest, "/")
	}
	if u.RawQuery != "" {
		location += "?" + u.RawQuery
	}
	return cmp.Or(route.RedirectStatus, http.StatusPermanentRedirect), location
}

// match returns the route that Desired.Lookup would choose, or the zero route.
func match(m *perigee.Manifest, domain, host, path string) (longest perigee.Route) {
	label, parent, _ := strings.Cut(host, ".")
	isDefaultHost := label == m.Name && parent == domain

	for _, r := range m.Routes {
		isOnHost := r.Host == host || (r.Host == "" && isDefaultHost)
		rest, hasPrefix := strings.CutPrefix(path, r.Path)
		endsAtSegment := rest == "" || rest[0] == '/' || strings.HasSuffix(r.Path, "/")
		if isOnHost && hasPrefix && endsAtSegment && len(r.Path) >= len(longest.Path) {
			longest = r
		}
	}
	return longest
}

// skipDecoded removes the first n decoded bytes from a percent-encoded path.
func skipDecoded(path string, n int) string {
	for ; n > 0 && path != ""; n-- {
		if path[0] == '%' {
			path = path[2:]
		}
		path = path[1:]
	}
	return path
}

// CheckRedirect validates the target of one of a manifest's routes.
func CheckRedirect(m *perigee.Manifest, r perigee.Route) error {
	if len(r.Redirect) > maxTargetBytes {
		return fmt.Errorf("the target has %d bytes: use at most %d", len(r.Redirect), maxTargetBytes)
	}
	u, err := url.Parse(r.Redirect)
	if err != nil {
		return err
	}

	isURL := (u.Scheme == "https" || u.Scheme == "http") && u.Hostname() != "" && u.User == nil
	isPath := strings.HasPrefix(r.Redirect, "/") && !strings.HasPrefix(r.Redirect, "//")
	switch {
	case !isURL && !isPath:
		return fmt.Errorf(`invalid target %.80q: use a URL such as "https://example.com", or a path such as "/news"`, r.Redirect)
	case strings.ContainsAny(r.Redirect, "?#*"):
		return errors.New("the rest of the request's path and its query are appended to the target: remove '?', '#' and '*', or use a _redirects file")
	case strings.ContainsFunc(r.Redirect, func(c rune) bool { return c <= ' ' || c > '~' || c == '\\' }):
		return errors.New("the target contains a space, a backslash or a character outside ASCII: percent-encode it")
	case loops(m, r):
		return errors.New("this route redirects forever: choose another target, or add a route without redirect for the target")
	}
	return nil
}

// loops follows the redirects of a manifest's routes, beginning with r.
func loops(m *perigee.Manifest, r perigee.Route) bool {
	at := &url.URL{Host: r.Host, Path: r.Path}
	for range maxChain {
		host := strings.ToLower(at.Host)
		if !slices.ContainsFunc(m.Routes, func(r perigee.Route) bool { return r.Host == host }) {
			host = WildcardOf(host)
		}

		status, location := FindRedirect(m, "", host, at)
		next, err := at.Parse(location)
		if status == 0 || err != nil {
			return false
		}
		at = next
	}
	return true
}
