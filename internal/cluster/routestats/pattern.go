// Package routestats learns the routes of a function from the methods and paths of its requests. Each worker adds its
// requests to a Batch. One Learner merges the batches into the routes of a placement.Profile, and each gateway finds a
// request's route with a Matcher. Every structure has a fixed bound, whatever paths the clients send.
//
// A route's name is a method and a path pattern, such as "GET /products/*". A star matches one segment for which there
// is no literal pattern. The query and the segments after the fifth are ignored.
//
// The package does no I/O. The caller provides the time and locking.
package routestats

import (
	"net/http"
	"strings"
)

const (
	wildcard        = "*"
	maxSegments     = 5
	maxSegmentBytes = 32
)

// pattern is a route's name in parts: the method, and then the path segments.
type pattern []string

// appendPattern appends the parts of a request to p. Segments that look like identifiers become wildcards.
func appendPattern(p pattern, method, path string) pattern {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodOptions:
	default:
		method = "OTHER"
	}
	p = append(p, method)
	for segment := range strings.SplitSeq(path, "/") {
		switch {
		case len(p) > maxSegments:
			return p
		case segment == "":
		case isWord(segment):
			p = append(p, segment)
		default:
			p = append(p, wildcard)
		}
	}
	return p
}

// isWord reports whether a segment may be part of a route's name, like "checkout" or "v2". Numbers, UUIDs, mail
// addresses and most tokens are not, so they never leave the node that received them.
func isWord(segment string) bool {
	digits := 0
	for _, c := range []byte(segment) {
		switch {
		case c >= '0' && c <= '9':
			digits++
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c == '-', c == '_', c == '.':
		default:
			return false
		}
	}
	return len(segment) <= maxSegmentBytes && digits < min(3, len(segment))
}

func parsePattern(name string) pattern {
	method, path, _ := strings.Cut(name, " ")
	return appendPattern(nil, method, path)
}

func (p pattern) String() string { return p[0] + " /" + strings.Join(p[1:], "/") }

// Matcher finds the route of a request. It is immutable, and a nil Matcher matches nothing.
type Matcher struct {
	children map[string]*Matcher
	name     string // "" if no route ends here
	index    int
}

// NewMatcher returns a Matcher for the routes with these names.
func NewMatcher(names []string) *Matcher {
	root := &Matcher{}
	for i, name := range names {
		m := root
		for _, part := range parsePattern(name) {
			if m.children == nil {
				m.children = map[string]*Matcher{}
			}
			if m.children[part] == nil {
				m.children[part] = &Matcher{}
			}
			m = m.children[part]
		}
		m.name, m.index = name, i
	}
	return root
}

// Match returns the index of a request's route among the names. It does not allocate.
func (m *Matcher) Match(method, path string) (index int, ok bool) {
	var parts [1 + maxSegments]string
	if found := m.find(appendPattern(parts[:0], method, path)); found != nil {
		return found.index, true
	}
	return 0, false
}

func (m *Matcher) find(p pattern) *Matcher {
	switch {
	case m == nil, len(p) == 0 && m.name == "":
		return nil
	case len(p) == 0:
		return m
	}
	if literal := m.children[p[0]]; literal != nil {
		return literal.find(p[1:])
	}
	return m.children[wildcard].find(p[1:])
}

// generalize returns the name under which to count a pattern for which there is no room: that of its route, or else one
// that has only wildcards.
func (m *Matcher) generalize(p pattern) string {
	if found := m.find(p); found != nil {
		return found.name
	}
	return p[0] + " /" + strings.TrimSuffix(strings.Repeat(wildcard+"/", len(p)-1), "/")
}
