package jobs

import (
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// Gate has the closed paths of a revision. The zero Gate refuses nothing.
type Gate struct{ paths []closedPath }

type closedPath struct {
	segments     []string // as the function sees them; never empty
	hasSubtree   bool     // routers give the longer paths to the same handler
	allowsSafely bool     // GET, HEAD and OPTIONS pass
}

// NewGate returns the gate of a revision.
func NewGate(m *perigee.Manifest, b *bundle.Bundle) (g Gate) {
	if m.Jobs != nil {
		for _, p := range m.Jobs.Paths {
			g.close(m, p, false)
		}
	} else {
		for _, p := range assumedPaths(m) {
			g.close(m, p, true)
		}
	}

	// Some senders verify a webhook's address with GET. The POST requests that reach the gate have not been verified.
	for _, t := range m.On {
		if t.Webhook != "" {
			g.close(m, t.Path, true)
		}
	}

	if m.Jobs == nil && len(g.paths) > 0 && tellsTriggersApart(b) {
		return Gate{} // the function may serve a form at the same path
	}
	return g
}

// close adds a path, unless it is the root. Only `private` closes that one.
func (g *Gate) close(m *perigee.Manifest, relative string, allowsSafely bool) {
	segments := splitPath(relative)
	if len(segments) == 0 {
		return
	}
	if len(m.Routes) > 0 && !m.Routes[0].StripPrefix {
		segments = append(splitPath(m.Routes[0].Path), segments...)
	}

	// Go's ServeMux takes a trailing slash for a subtree, and PHP passes the rest of the path to a script.
	hasSubtree := strings.HasSuffix(relative, "/") || path.Ext(relative) == ".php"
	g.paths = append(g.paths, closedPath{segments, hasSubtree, allowsSafely})
}

// IsOpen reports whether the gate refuses nothing.
func (g *Gate) IsOpen() bool { return len(g.paths) == 0 }

// Refuses reports whether some router could take a request, as the function would see it, for that of a trigger.
func (g *Gate) Refuses(r *http.Request) bool { return g.covers(r, isSafe) }

// RefusesBody reports whether a request that is not refused must lose its body, which a handler that ignores the method would
// take for a message. It cannot be refused for that, because HTTP/3 does not say in advance whether there is one.
func (g *Gate) RefusesBody(r *http.Request) bool {
	return r.ContentLength != 0 && g.covers(r, func(*http.Request) bool { return false })
}

func (g *Gate) covers(r *http.Request, isSafe func(*http.Request) bool) bool {
	var segments []string
	for _, closed := range g.paths {
		// Nearly all requests end here.
		if !mayContain(r.URL.Path, closed.segments[len(closed.segments)-1]) {
			continue
		}

		isSafe := isSafe(r)
		if isSafe && closed.allowsSafely {
			continue
		}
		if segments == nil {
			segments = splitPath(r.URL.Path)
		}
		if closed.matches(segments, isSafe) || (isAmbiguous(r.URL.Path, segments) && closed.endsIn(segments, isSafe)) {
			return true
		}
	}
	return false
}

// mayContain is false only if no spelling of a path has the segment.
func mayContain(p, segment string) bool {
	return strings.Contains(p, "%") || strings.Contains(foldCase(p), segment)
}

// foldCase also joins the letters that only have the same upper case, such as ſ and s.
func foldCase(s string) string {
	if strings.ContainsFunc(s, func(c rune) bool { return c > 127 }) {
		s = strings.ToUpper(s)
	}
	return strings.ToLower(s)
}

// isSafe reports whether a request has a read-only method, and does not ask a framework to take it for another.
func isSafe(r *http.Request) bool {
	if r.Method != http.MethodGet && r.Method != http.MethodHead && r.Method != http.MethodOptions {
		return false
	}
	for name := range r.Header {
		switch strings.ReplaceAll(strings.ToLower(name), "_", "-") {
		case "x-http-method-override", "x-http-method", "x-method-override":
			return false
		}
	}
	return !strings.Contains(unescape(r.URL.RawQuery), "_method")
}

func unescape(s string) string {
	if plain, err := url.PathUnescape(s); err == nil {
		return plain
	}
	return s
}

// splitPath returns the segments of a decoded path without anything that some router ignores.
func splitPath(p string) (segments []string) {
	p = foldCase(unescape(p)) // an adapter may decode the path, and its router again
	if end := strings.IndexAny(p, "?#\x00"); end >= 0 {
		p = p[:end]
	}

	for segment := range strings.FieldsFuncSeq(p, func(c rune) bool { return c == '/' || c == '\\' }) {
		segment, _, _ = strings.Cut(segment, ";")
		if segment = strings.TrimSpace(segment); segment != "" && segment != "." {
			segments = append(segments, segment)
		}
	}
	return segments
}

// isAmbiguous reports whether routers disagree about where a path begins. They resolve dot segments before or after they decode
// and merge slashes, and a URL parser takes the segment after two leading slashes for a host.
func isAmbiguous(p string, segments []string) bool {
	return slices.Contains(segments, "..") || strings.HasPrefix(p, "//") || strings.HasPrefix(p, `/\`)
}

func (c closedPath) matches(segments []string, isSafe bool) bool {
	last := len(c.segments) - 1
	if len(segments) <= last || (len(segments) > last+1 && !c.hasSubtree) {
		return false
	}
	return slices.Equal(segments[:last], c.segments[:last]) && c.endsIn(segments[last:last+1], isSafe)
}

// endsIn reports whether the path's last segment is among segments. Rails ignores any extension, but a GET request for
// /sitemap.xml is no call of /sitemap. Vercel serves a function under the name of its file too.
func (c closedPath) endsIn(segments []string, isSafe bool) bool {
	return slices.ContainsFunc(segments, func(segment string) bool {
		rest, ok := strings.CutPrefix(segment, c.segments[len(c.segments)-1])
		if !ok || rest == "" {
			return ok
		}
		return rest[0] == '.' && (!isSafe || slices.Contains([]string{".js", ".mjs", ".cjs", ".ts", ".py"}, rest))
	})
}
