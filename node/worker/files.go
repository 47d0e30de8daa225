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
	"github.com/perigee-edge/perigee/internal/assets"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// site serves the static files of a revision: what an http-wasm handler wraps that names nothing else.
// Validators are the same on every node, and directories are not listed.
type site struct {
	files    fs.FS
	router   *assets.Router // nil unless the manifest has [assets]
	fallback string         // for paths of pages that no file has; "" = none
	notFound string         // the body of a 404; "" = a line of text
	made     time.Time
	modified string // made, as HTTP writes it: files have no time of their own
}

func newSite(rev *perigee.Revision, b *bundle.Bundle) *site {
	m := &rev.Manifest
	s := &site{files: b.Files, made: rev.Created, modified: rev.Created.UTC().Format(http.TimeFormat)}
	if m.Fallback != "" {
		s.fallback = path.Clean(m.Fallback)
	}
	if m.NotFound != "" {
		s.notFound = path.Clean(m.NotFound)
	}
	return s
}

// has reports whether a request is for a file. A program that is given as source answers the others.
func (s *site) has(r *http.Request) bool {
	if s != nil && s.router != nil {
		return s.hasAsset(r)
	}
	if s == nil || r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	name := strings.TrimPrefix(path.Clean("/"+r.URL.Path), "/")
	for _, name := range []string{name, path.Join(name, "index.html")} {
		if info, err := fs.Stat(s.files, name); err == nil && !info.IsDir() {
			return true
		}
	}
	return false
}

// ServeHTTP serves the file that the path names.
func (s *site) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.serve(w, r, r.URL.Path) }

// from returns the handler for a client that asked for a path and a guest that gets it as the path given. The
// guest may hand on another one, which the client knows nothing of, so that a redirect would lead it astray.
func (s *site) from(asked, given string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != given {
			asked = ""
		}
		s.serve(w, r, asked)
	})
}

// serve serves a file for a client that asked for a path; "" = it is not to be redirected.
func (s *site) serve(w http.ResponseWriter, r *http.Request, asked string) {
	if s.router != nil {
		s.serveAsset(w, r)
		return
	}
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
	found := err == nil && !info.IsDir()
	if !found && s.fallback != "" && isPage(r.URL.Path) {
		name, asked = s.fallback, ""
		info, err = fs.Stat(s.files, name)
		found = err == nil
	}
	switch {
	case !found:
		s.missing(w, r)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "405 method not allowed", http.StatusMethodNotAllowed)
	case asked != "" && folder != strings.HasSuffix(asked, "/"):
		redirect(w, r, asked, folder)
	default:
		s.send(w, r, name, info)
	}
}

// isPage reports whether a path that no file has may be that of a page which a script in the browser draws. A
// script or an image that is gone is not: a browser would take the page for it. Nor is a name with a dot before it,
// such as /.well-known/ or /.env, by whose absence clients decide.
func isPage(p string) bool {
	kind := mediaType(p)
	return (kind == "" || strings.HasPrefix(kind, "text/html")) && !strings.Contains(p, "/.")
}

// redirect sends a client to the path of a folder or a file as relative links in a page need it: with a slash
// at its end, or without one.
func redirect(w http.ResponseWriter, r *http.Request, asked string, folder bool) {
	to := url.URL{Path: "../" + path.Base(asked), RawQuery: r.URL.RawQuery}
	if folder {
		to.Path = "./" + path.Base(asked) + "/"
	}
	w.Header().Set("Location", to.String())
	w.WriteHeader(http.StatusMovedPermanently)
}

// missing answers for what is not there. How long the file may be kept, if the guest said it, is not meant
// for that.
func (s *site) missing(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	for _, name := range []string{"Cache-Control", "Etag", "Last-Modified"} {
		h.Del(name)
	}
	page, err := fs.ReadFile(s.files, s.notFound)
	if err != nil {
		http.Error(w, "404 page not found", http.StatusNotFound)
		return
	}
	h.Set("Content-Type", typeOf(s.notFound, bytes.NewReader(page)))
	h.Set("Content-Length", strconv.Itoa(len(page)))
	w.WriteHeader(http.StatusNotFound)
	if r.Method != http.MethodHead {
		_, _ = w.Write(page) // a client that is gone is told nothing
	}
}

// send answers with a file, a part of it, or that the client has it.
func (s *site) send(w http.ResponseWriter, r *http.Request, name string, info fs.FileInfo) {
	f, err := s.files.Open(name)
	if err != nil {
		http.Error(w, "500 the file can't be opened", http.StatusInternalServerError)
		return
	}
	defer f.Close()
	content := f.(io.ReadSeeker) // package bundle promises it
	h := w.Header()
	if _, set := h["Content-Type"]; !set {
		h["Content-Type"] = []string{typeOf(name, content)}
	}
	made := time.Time{}
	if kept, ok := w.(interface{ Kept() bool }); !ok || !kept.Kept() { // else the guest may make another body of it
		made = s.made
		if _, set := h["Etag"]; !set {
			d := info.Sys().(perigee.Digest)
			h["Etag"] = []string{strconv.Quote(hex.EncodeToString(d[:16]))}
		}
		if _, set := h["Cache-Control"]; !set { // else browsers guess a lifetime by Last-Modified, and miss the next deploy
			h["Cache-Control"] = []string{"no-cache"}
		}
	}
	http.ServeContent(w, s.understood(r), name, made, content)
}

// understood returns the request without the conditions that http.ServeContent would take otherwise than they
// are meant: ranges of unknown units are ignored (RFC 9110, section 14.2), and a client has the file only if it
// names its very time, since a rollback brings back an earlier one.
func (s *site) understood(r *http.Request) *http.Request {
	ranges, since := r.Header.Get("Range"), r.Header.Get("If-Modified-Since")
	odd, other := ranges != "" && !strings.HasPrefix(ranges, "bytes="), since != "" && since != s.modified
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

// typeOf returns the media type of a file by its name, else by its first bytes.
func typeOf(name string, content io.ReadSeeker) string {
	if t := mediaType(name); t != "" {
		return t
	}
	var head [512]byte
	n, _ := io.ReadFull(content, head[:]) // whoever reads on finds the error
	_, _ = content.Seek(0, io.SeekStart)
	return http.DetectContentType(head[:n])
}
