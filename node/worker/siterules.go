package worker

import (
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/edgeproxy"
)

// matchesRule reports whether _redirects answers a request instead of the site's program.
func (s *staticSite) matchesRule(r *http.Request) bool {
	if s.rules == nil || r.Header.Get(edgeproxy.HeaderTrigger) != "" {
		return false
	}
	status, _ := s.rules.Redirect(r.URL)
	return status != 0
}

// serveWithRules is servePath for a site with _redirects or _headers.
func (s *staticSite) serveWithRules(w http.ResponseWriter, r *http.Request, clientPath string) {
	s.rules.SetHeaders(w.Header(), r)

	switch status, target := s.rules.Redirect(r.URL); status {
	case 0:
		s.servePath(w, r, clientPath)
	case http.StatusOK:
		rewritten := *r
		rewritten.URL = target
		s.servePath(w, &rewritten, "")
	default:
		location := target.String()
		if strings.HasPrefix(location, "/") {
			location = r.Header.Get(headerForwardedPrefix) + location
		}
		w.Header().Set("Location", location)
		w.WriteHeader(status)
	}
}
