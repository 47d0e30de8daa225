package worker

import (
	"maps"
	"net/http"

	"github.com/perigee-edge/perigee"
)

// otherRevisionFile returns a function that responds with the static file which the other revision of a running traffic
// split has for r, or nil if there is none. A client can change revisions between a page and its scripts, for example
// because the page sets the cookie that identifies the client.
//
// Only files that the other revision serves without running its code qualify, because that code may control access.
// The function discards any headers that were set on w after this call.
func (l *Local) otherRevisionFile(name string, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) func() {
	view := l.replicator.gossip.View()
	s := l.replicator.rollouts.SplitOf(view, view.Desired.Functions[name])
	if !s.Running() || r.Method != http.MethodGet && r.Method != http.MethodHead || isHTMLPagePath(r.URL.Path) {
		return nil
	}
	id := s.Candidate
	if rev == id {
		id = s.Live
	}
	other := l.replicator.lookup(id)
	if other == nil || other.rev.Manifest.Source == "" {
		return nil
	}
	return other.transports.staticFiles.replacementFor(w, r)
}

// replacementFor returns a function that responds with the file for r, or nil if there is none. s may be nil.
func (s *staticSite) replacementFor(w http.ResponseWriter, r *http.Request) func() {
	if !s.hasFile(r) {
		return nil
	}
	if s.router != nil {
		if found := s.router.Route(r); found.Status != http.StatusOK || isHTMLPagePath(found.File) { // not a fallback page
			return nil
		}
	}
	before := w.Header().Clone()
	return func() {
		clear(w.Header())
		maps.Copy(w.Header(), before)
		s.serve(w, r, "")
	}
}
