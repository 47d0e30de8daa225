package origin

import (
	"net/url"
	"regexp"
	"strings"
)

// ParseURL is url.Parse for an absolute URL, but accepts a percent sign that begins no escape, as browsers and fetch do. It
// drops the fragment of such a URL.
func ParseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err == nil {
		return u, nil
	}
	parts := urlPattern.FindStringSubmatch(text)
	if parts == nil {
		return nil, err
	}
	if u, err = url.Parse(parts[1] + escapePath(parts[2]) + parts[3]); err == nil {
		u.RawPath = parts[2]
	}
	return u, err
}

// urlPattern captures the origin, the path and the query.
var urlPattern = regexp.MustCompile(`^([a-z0-9]+://[^/?#]*)([^?#]*)([^#]*)`)

// KeepRawPath makes u.RequestURI return the path as it was written. Browsers and fetch leave |, ^ and a lone % unescaped.
// Package url escapes such a path again from its decoded form, which turns %2F into a slash and so names another resource.
func KeepRawPath(u *url.URL) {
	raw := u.RawPath
	EscapeRawPath(u)
	if u.RawPath != raw && u.EscapedPath() == u.RawPath && !strings.HasPrefix(raw, "//") { // an opaque // would be taken for a host
		u.Opaque = raw
	}
}

// EscapeRawPath is KeepRawPath for a receiver that needs a valid path. It escapes only those three characters.
func EscapeRawPath(u *url.URL) { u.RawPath = escapePath(u.RawPath) }

func escapePath(raw string) string {
	if !strings.ContainsAny(raw, "|^%") {
		return raw
	}
	return escapePattern.ReplaceAllStringFunc(raw, func(match string) string {
		if len(match) > 1 {
			return match
		}
		return url.PathEscape(match)
	})
}

var escapePattern = regexp.MustCompile(`%[0-9A-Fa-f]{2}|[|^%]`)

// RequestTarget returns the path and the query of a request's URL as the client sent them.
func RequestTarget(request *url.URL) string {
	u := *request
	u.Scheme, u.Host, u.User, u.Opaque = "", "", nil, ""
	KeepRawPath(&u)
	return u.RequestURI()
}
