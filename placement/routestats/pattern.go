// Package routestats learns the routes of a function from the methods and paths of its requests. Each worker adds its
// requests to a Batch. One Learner merges the batches into the routes of a placement.Profile, and each gateway finds a
// request's route with a Matcher. Every structure has a fixed bound, whatever paths the clients send.
//
// A route's name is a method and a path pattern, such as "GET /products/*". A star matches one segment for which there
// is no literal pattern. The query and the segments after the fifth are ignored.
//
// Within a route, each placement.RouteClass is counted by itself. The profile has an entry for each only if they differ.
//
// The package does no I/O. The caller provides the time and locking.
package routestats

import (
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/placement"
)

const (
	wildcard        = "*"
	maxSegments     = 5
	maxSegmentBytes = 32

	// MaxNameBytes is the length of the longest name of a route.
	MaxNameBytes = len("OPTIONS ") + maxSegments*(1+maxSegmentBytes)
)

// pattern is a route's name in parts: the method, and then the path segments.
type pattern []string

// RouteOf returns the name of a request's route, as far as that one request shows it.
func RouteOf(method, path string) string { return string(AppendRoute(nil, method, path)) }

// AppendRoute appends the result of RouteOf to b. It does not allocate if b has room for MaxNameBytes.
func AppendRoute(b []byte, method, path string) []byte {
	var parts [1 + maxSegments]string
	p := appendPattern(parts[:0], method, path)

	b = append(append(b, p[0]...), " /"...)
	for i, segment := range p[1:] {
		if i > 0 {
			b = append(b, '/')
		}
		b = append(b, segment...)
	}
	return b
}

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
	entries  map[placement.RouteClass]int
}

// NewMatcher returns a Matcher for the routes of a profile.
func NewMatcher(routes []placement.RouteProfile) *Matcher {
	root := &Matcher{}
	for i, r := range routes {
		root.insert(r.Name).entries[r.Class] = i
	}
	return root
}

func (m *Matcher) insert(name string) *Matcher {
	for _, part := range parsePattern(name) {
		if m.children == nil {
			m.children = map[string]*Matcher{}
		}
		if m.children[part] == nil {
			m.children[part] = &Matcher{}
		}
		m = m.children[part]
	}
	if m.entries == nil {
		m.name, m.entries = name, map[placement.RouteClass]int{}
	}
	return m
}

// Match returns the index of the most specific entry for a request. It does not allocate.
func (m *Matcher) Match(method, path string, class placement.RouteClass) (index int, ok bool) {
	var parts [1 + maxSegments]string
	found := m.find(appendPattern(parts[:0], method, path))
	if found == nil {
		return 0, false
	}
	for _, key := range [...]placement.RouteClass{class, {From: class.From, Credentials: class.Credentials}, {}} {
		if index, ok := found.entries[key]; ok {
			return index, true
		}
	}
	return 0, false
}

// find prefers a literal segment, and tries the wildcard if no route below the literal matches.
func (m *Matcher) find(p pattern) *Matcher {
	switch {
	case m == nil, len(p) == 0 && m.name == "":
		return nil
	case len(p) == 0:
		return m
	}
	if found := m.children[p[0]].find(p[1:]); found != nil || p[0] == wildcard {
		return found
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
