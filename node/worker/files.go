package worker

import (
	"bytes"
	"encoding/hex"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/runtime/host/assets"
)

// staticSite serves a revision's static files. It is the default next handler of an http-wasm guest. Cache validators are the
// same on every node, and directories are not listed.
type staticSite struct {
	files              fs.FS
	router             *assets.Router    // nil unless the manifest has [assets]
	rules              *assets.SiteRules // nil unless a site without [assets] applies _redirects or _headers
	spaFallbackFile    string            // single-page app fallback file; "" = none
	notFoundFile       string            // file for 404 responses; "" = plain text
	hasNoProgram       bool
	modTime            time.Time
	lastModifiedHeader string // the revision's creation time as an HTTP date; files have no timestamps
}

func newStaticSite(rev *perigee.Revision, b *bundle.Bundle) *staticSite {
	m := &rev.Manifest
	s := &staticSite{files: b.Files, modTime: rev.Created, lastModifiedHeader: rev.Created.UTC().Format(http.TimeFormat)}
	s.hasNoProgram = m.Wasm == bundle.SiteWasm
	if m.Fallback != "" {
		s.spaFallbackFile = path.Clean(m.Fallback)
	}
	if m.NotFound != "" {
		s.notFoundFile = path.Clean(m.NotFound)
	}
	return s
}

// hasFile reports whether a request matches a static file. A source program handles all other requests.
func (s *staticSite) hasFile(r *http.Request) bool {
	if s == nil || reqctx.ServiceCallOf(r.Header).NamesEntrypoint() {
		return false
	}
	if s.router != nil {
		return s.hasAsset(r)
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	return s.matchesRule(r) || s.hasPath(r.URL.Path)
}

// forcedPage returns the page that _redirects puts in place of whatever is at an address, or "".
func (s *staticSite) forcedPage(u *url.URL) string {
	switch {
	case s != nil && s.router != nil:
		return s.router.ForcedPage(u)
	case s != nil && s.rules != nil:
		return s.rules.ForcedPage(u)
	}
	return ""
}

// hasPath reports whether a path names a public file, or a directory with an index page.
func (s *staticSite) hasPath(urlPath string) bool {
	name := strings.TrimPrefix(path.Clean("/"+urlPath), "/")
	for _, name := range []string{name, path.Join(name, "index.html")} {
		if info, err := fs.Stat(s.files, name); err == nil && !info.IsDir() && !s.rules.Hides(name) {
			return true
		}
	}
	return false
}

// hasFileForEveryClient is like hasFile, but false if the program would handle the URL for a request with other headers.
func (s *staticSite) hasFileForEveryClient(r *http.Request) bool {
	return s.hasFile(&http.Request{Method: http.MethodGet, URL: r.URL, Host: r.Host})
}

// ServeHTTP serves the file that the path names.
func (s *staticSite) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.serve(w, r, r.URL.Path) }

// handlerFor returns the file handler for one request. clientPath is what the client sent, and guestPath what the guest
// receives. If the guest rewrites the path, redirects are disabled, because they would be wrong for the client's URL.
func (s *staticSite) handlerFor(clientPath, guestPath string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != guestPath {
			clientPath = ""
		}
		s.serve(w, r, clientPath)
	})
}

// serve serves a file. clientPath is the client's original path, or "" to disable redirects.
func (s *staticSite) serve(w http.ResponseWriter, r *http.Request, clientPath string) {
	isBarePrefix := r.URL.Path == "/" && clientPath != "" && !strings.HasSuffix(clientPath, "/")

	switch {
	case s.hasNoProgram && isBarePrefix: // the router does not see the prefix that a route has stripped
		redirectTrailingSlash(w, r, clientPath, true)
	case s.router != nil:
		s.serveAsset(w, r)
	case s.rules != nil:
		s.serveWithRules(w, r, clientPath)
	default:
		s.servePath(w, r, clientPath)
	}
}

// servePath serves the file at the request's path, or else the fallback or the 404 page.
func (s *staticSite) servePath(w http.ResponseWriter, r *http.Request, clientPath string) {
	name := strings.Trim(path.Clean("/"+r.URL.Path), "/")
	if name == "" {
		name = "."
	}
	info, err := fs.Stat(s.files, name)
	folder := err == nil && info.IsDir()
	if folder {
		name = path.Join(name, "index.html")
		info, err = fs.Stat(s.files, name)
	}
	found := err == nil && !info.IsDir() && !s.rules.Hides(name)
	if !found && s.spaFallbackFile != "" && isHTMLPagePath(r.URL.Path) {
		name, clientPath = s.spaFallbackFile, ""
		info, err = fs.Stat(s.files, name)
		found = err == nil
	}
	switch {
	case !found:
		s.serveNotFound(w, r)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "405 method not allowed", http.StatusMethodNotAllowed)
	case clientPath != "" && folder != strings.HasSuffix(clientPath, "/"):
		redirectTrailingSlash(w, r, clientPath, folder)
	default:
		s.serveFile(w, r, name, info)
	}
}

// isHTMLPagePath reports whether a missing path should get the single-page app fallback. Scripts and images should not, because
// the browser would misinterpret the HTML. Neither should dot paths such as /.well-known/ and /.env, where clients rely
// on a 404.
func isHTMLPagePath(p string) bool {
	kind := assets.MediaType(p)
	return (kind == "" || strings.HasPrefix(kind, "text/html")) && !strings.Contains(p, "/.")
}

// redirectTrailingSlash adds a trailing slash for a directory or removes it for a file, so that relative links resolve correctly.
func redirectTrailingSlash(w http.ResponseWriter, r *http.Request, clientPath string, isDir bool) {
	to := url.URL{Path: "../" + path.Base(clientPath), RawQuery: r.URL.RawQuery}
	if isDir {
		to.Path = "./" + path.Base(clientPath) + "/"
	}
	w.Header().Set("Location", to.String())
	w.WriteHeader(http.StatusMovedPermanently)
}

// serveNotFound writes a 404 response. It removes caching headers that the guest set for the file.
func (s *staticSite) serveNotFound(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	for _, name := range []string{"Cache-Control", "Etag", "Last-Modified"} {
		h.Del(name)
	}
	page, err := fs.ReadFile(s.files, s.notFoundFile)
	if err != nil {
		http.Error(w, "404 page not found", http.StatusNotFound)
		return
	}
	writePage(w, r, http.StatusNotFound, s.notFoundFile, page)
}

// writePage responds with the content of a file, but without ranges or conditions, which apply only to status 200.
func writePage(w http.ResponseWriter, r *http.Request, status int, name string, page []byte) {
	w.Header().Set("Content-Type", detectContentType(name, bytes.NewReader(page)))
	w.Header().Set("Content-Length", strconv.Itoa(len(page)))
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(page) // the client may have disconnected
	}
}

// serveFile serves a file, with support for range and conditional requests.
func (s *staticSite) serveFile(w http.ResponseWriter, r *http.Request, name string, info fs.FileInfo) {
	f, err := s.files.Open(name)
	if err != nil {
		http.Error(w, "500 the file can't be opened", http.StatusInternalServerError)
		return
	}
	defer f.Close()
	content := bundle.Sequential(f)
	h := w.Header()
	if _, set := h["Content-Type"]; !set {
		h["Content-Type"] = []string{detectContentType(name, content)}
	}
	made := time.Time{}
	if kept, ok := w.(interface{ Kept() bool }); !ok || !kept.Kept() { // otherwise the guest may rewrite the body
		if comparesDates(r.Header) {
			made = s.modTime
		} else if s.modTime.Unix() > 0 {
			h["Last-Modified"] = []string{s.lastModifiedHeader} // http.ServeContent would format it each time
		}
		if _, set := h["Etag"]; !set {
			d := info.Sys().(perigee.Digest)
			h["Etag"] = []string{`"` + hex.EncodeToString(d[:16]) + `"`}
		}
		if _, set := h["Cache-Control"]; !set { // heuristic caching would make browsers miss the next deploy
			h["Cache-Control"] = []string{"no-cache"}
		}
	}
	http.ServeContent(fileWriter{w}, s.sanitizeConditionalHeaders(r), name, made, content)
}

// comparesDates reports whether the response to a request may depend on the modification time.
func comparesDates(h http.Header) bool {
	return len(h["If-Modified-Since"])+len(h["If-Unmodified-Since"])+len(h["If-Range"]) > 0
}

// sanitizeConditionalHeaders removes request headers that http.ServeContent would mishandle. Ranges with unknown units must be
// ignored (RFC 9110, section 14.2). If-Modified-Since must match exactly, because a rollback restores an earlier
// modification time.
func (s *staticSite) sanitizeConditionalHeaders(r *http.Request) *http.Request {
	ranges, since := r.Header.Get("Range"), r.Header.Get("If-Modified-Since")
	odd, other := ranges != "" && !strings.HasPrefix(ranges, "bytes="), since != "" && since != s.lastModifiedHeader
	if !odd && !other {
		return r
	}
	c := *r
	c.Header = maps.Clone(r.Header)
	if odd {
		c.Header.Del("Range")
	}
	if other {
		c.Header.Del("If-Modified-Since")
	}
	return &c
}

// detectContentType returns a file's media type based on its name, falling back to content sniffing.
func detectContentType(name string, content io.ReadSeeker) string {
	if t := assets.MediaType(name); t != "" {
		return t
	}
	var head [512]byte
	n, _ := io.ReadFull(content, head[:]) // a later read reports any error
	_, _ = content.Seek(0, io.SeekStart)
	return http.DetectContentType(head[:n])
}
