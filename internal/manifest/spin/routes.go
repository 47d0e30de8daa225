package spin

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
)

// wildcard ends a route that matches every path below it.
const wildcard = "/..."

var segmentPattern = regexp.MustCompile(`^(:[\w-]+|[\w.~%@+,=$!-]+)$`)

// CheckRoute validates a route.
func CheckRoute(route string) error {
	isValid := strings.HasPrefix(route, "/")
	for _, segment := range segments(route) {
		isValid = isValid && segment != "..." && segmentPattern.MatchString(segment)
	}
	if !isValid {
		return fmt.Errorf(`the route %.80q is not supported: use a form such as "/about", "/users/:id" or "/api/..."`, route)
	}
	return nil
}

// segments returns the segments of a route before its wildcard.
func segments(route string) []string {
	return strings.FieldsFunc(strings.TrimSuffix(route, wildcard), func(r rune) bool { return r == '/' })
}

// Prefix returns the path that all matches of a route start with, or "".
func Prefix(route string) string {
	prefix, _, _ := strings.Cut(strings.TrimSuffix(route, wildcard), "/:")
	return strings.TrimSuffix(prefix, "/")
}

// Match returns the headers that describe the most specific route for an escaped path, or nil if no route matches.
func (e Env) Match(path string) (best http.Header) {
	bestRank := ""
	for route := range strings.FieldsSeq(e[RoutesKey]) {
		if header, rank := match(route, path); rank > bestRank {
			best, bestRank = header, rank
		}
	}
	return best
}

// A match's rank has one of these for each segment and for its end, so that more specific matches sort later.
const (
	rankWildcard  = "1"
	rankParameter = "2"
	rankExact     = "3"
)

// match returns an empty rank if the route does not match.
func match(route, path string) (header http.Header, rank string) {
	header = http.Header{}
	for _, segment := range segments(route) {
		path = strings.TrimLeft(path, "/")
		actual, _, _ := strings.Cut(path, "/")
		path = path[len(actual):]

		switch name, isParameter := strings.CutPrefix(segment, ":"); {
		case isParameter && actual != "":
			header.Set("Spin-Path-Match-"+strings.ReplaceAll(name, "_", "-"), actual)
			rank += rankParameter
		case segment == actual:
			rank += rankExact
		default:
			return nil, ""
		}
	}

	switch {
	case strings.HasSuffix(route, wildcard):
		rank += rankWildcard
	case strings.Trim(path, "/") == "":
		rank, path = rank+rankExact, ""
	default:
		return nil, ""
	}

	header.Set("Spin-Path-Info", path)
	header.Set("Spin-Base-Path", "/")
	header.Set("Spin-Matched-Route", route)
	header.Set("Spin-Raw-Component-Route", route)
	header.Set("Spin-Component-Route", strings.TrimSuffix(route, wildcard))
	return header, rank
}
