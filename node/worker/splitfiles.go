package worker

import (
	"context"
	"maps"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
)

// splitFile replaces a 404 response with a static file that only the other revision of a traffic split has. A client can
// change revisions between a page and its scripts, for example because the page sets the cookie that identifies it.
//
// The other revision gets the request in the usual way, because its code may control access to its files.
type splitFile struct {
	local *Local
	ctx   context.Context
	other *perigee.Function // the function with the other revision as its live one
	w     http.ResponseWriter
	r     *http.Request // a copy, because the first guest may rewrite the original

	header http.Header // the response headers from before the first revision ran
	found  bool
}

// otherRevisionFile returns nil unless r may be for a static file, and rev is one of the two revisions in a running split.
func (l *Local) otherRevisionFile(ctx context.Context, name string, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) *splitFile {
	view := l.replicator.cfg.Gossip.View()
	other := view.Desired.Functions[name]
	s := l.replicator.cfg.Rollouts.SplitOf(view, other)
	if !s.Running() || !mayRequestStaticFile(r) {
		return nil
	}

	if rev != s.Candidate {
		other = s.CandidateFunction()
	}
	if other.Live.Manifest.Files == "" {
		return nil
	}
	return &splitFile{local: l, ctx: ctx, other: other, w: w, r: r.Clone(ctx), header: w.Header().Clone()}
}

// mayRequestStaticFile reports whether r reads something other than an HTML page.
func mayRequestStaticFile(r *http.Request) bool {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	return reads && r.ContentLength <= 0 && !isHTMLPagePath(r.URL.Path)
}

// find reports whether the other revision has the file. It loads that revision if this node does not run it.
func (f *splitFile) find() bool {
	_, h, err := f.local.ensureLoaded(f.ctx, f.other, f.other.Live.ID, f.w)
	if err != nil {
		return false // the client gets the 404
	}
	desired := f.local.replicator.cfg.Gossip.View().Desired
	f.found = h.transports.staticFiles.storesFile(stripRoutePrefix(&h.rev.Manifest, desired, f.r))
	return f.found
}

// serve sends the request to the other revision. Call it after the first one has returned.
func (f *splitFile) serve() (edgeproxy.Result, error) {
	clear(f.w.Header())
	maps.Copy(f.w.Header(), f.header)
	f.r.Body = http.NoBody
	return f.local.invoke(f.ctx, f.other, f.other.Live.ID, f.w, f.r, nil)
}

// storesFile reports whether r names one of the site's files, as opposed to a redirect or a fallback page. s may be nil.
func (s *staticSite) storesFile(r *http.Request) bool {
	if s == nil || s.router == nil {
		return s.hasFile(r) && !s.matchesRule(r)
	}
	found := s.router.Route(r)
	return found.Status == http.StatusOK && !isHTMLPagePath(found.File)
}
