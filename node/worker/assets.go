package worker

import (
	"io/fs"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/runtime/host/assets"
)

// hasAsset reports whether a request matches a static file, for a manifest with [assets]. Triggers and RPC calls always
// reach the program.
func (s *staticSite) hasAsset(r *http.Request) bool {
	isCall := r.Method == http.MethodPost && r.Header.Get(edgeproxy.HeaderService) != ""
	return !isCall && r.Header.Get(edgeproxy.HeaderTrigger) == "" && s.router.Handles(r)
}

// routeAsset adds the manifest's fallback and not_found pages to the router's decision.
func (s *staticSite) routeAsset(r *http.Request) assets.Result {
	result := s.router.Route(r)
	if result.Status != http.StatusNotFound || result.File != "" {
		return result
	}

	switch {
	case s.spaFallbackFile == "" || !isHTMLPagePath(r.URL.Path):
		return assets.Result{Status: http.StatusNotFound, File: s.notFoundFile}
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return assets.Result{Status: http.StatusMethodNotAllowed}
	}
	return assets.Result{Status: http.StatusOK, File: s.spaFallbackFile}
}

// serveAsset serves a static file according to the routing rules in the manifest's [assets] table.
func (s *staticSite) serveAsset(w http.ResponseWriter, r *http.Request) {
	result, h := s.routeAsset(r), w.Header()
	if result.File != "" {
		h.Set("Cache-Control", "public, max-age=0, must-revalidate")
	}
	if strings.HasPrefix(result.Location, "/") {
		result.Location = r.Header.Get(headerForwardedPrefix) + result.Location
	}
	if result.Location != "" {
		h.Set("Location", result.Location)
	}
	s.router.SetHeaders(h, r)
	info, err := fs.Stat(s.files, result.File)
	if err != nil { // the result has no body
		w.WriteHeader(result.Status)
		return
	}
	if result.Status == http.StatusOK {
		s.serveFile(w, r, result.File, info)
		return
	}
	page, err := fs.ReadFile(s.files, result.File)
	if err != nil {
		http.Error(w, "500 the file cannot be read", http.StatusInternalServerError)
		return
	}
	writePage(w, r, result.Status, result.File, page)
}
