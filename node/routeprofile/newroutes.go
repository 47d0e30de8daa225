package routeprofile

import (
	"cmp"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// A route is learned from its first three requests, which on a quiet site are those of three visitors. Far from the primary,
// each would wait for a round trip per query. At the primary, none waits longer than on a single server.

// startsAtPrimary reports whether a request whose route is not learned probably makes several queries at the primary.
func (s *Service) startsAtPrimary(t *routeTable, fn *perigee.Function, method, urlPath string, class placement.RouteClass) bool {
	m := &fn.Live.Manifest
	if !manifest.HasStorage(m) || m.HasTenants() { // a tenant's request would only be replayed from there
		return false
	}

	// A function that can reach other data needs evidence that it uses its own, or a write might leave its database.
	isWrite := slices.Contains([]string{http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete}, method)
	if isWrite && manifest.IsSelfContained(m) {
		return true
	}
	if manifest.HasLocalReads(m) {
		return false
	}
	isSignedInPage := method == http.MethodGet && class.Credentials && path.Ext(urlPath) == "" // browsers send cookies for files too
	if (isWrite || isSignedInPage) && t.costs != nil && slices.ContainsFunc(t.profile.Routes, followsPrimary) {
		return true
	}

	// Without the advance replica, the page would have left its region anyway. That replica must not draw it away from its data.
	isPage := (method == http.MethodGet || method == http.MethodHead) && !isStaticFile(urlPath)
	if !isPage || s.cfg.AdvanceReplica == nil || s.cfg.AdvanceReplica(s.cfg.View(), fn, class.From) == "" {
		return false
	}

	// Only the bundle tells /about.html or /robots.txt from a page that the program generates.
	isPublicFile := path.Ext(urlPath) != "" && s.cfg.HasPublicFile != nil && s.cfg.HasPublicFile(fn.Live.ID, urlPath)
	return !isPublicFile
}

// isStaticFile reports whether a path has the extension of a file that a page loads. Feeds and the data requests of
// frameworks also have extensions, such as .xml, .json and .data, but they make queries.
func isStaticFile(urlPath string) bool {
	switch strings.ToLower(path.Ext(urlPath)) {
	case ".css", ".js", ".mjs", ".map", ".wasm", ".webmanifest",
		".woff", ".woff2", ".ttf", ".otf",
		".png", ".jpg", ".jpeg", ".gif", ".webp", ".avif", ".svg", ".ico",
		".mp3", ".mp4", ".ogg", ".webm", ".pdf":
		return true
	}
	return false
}

// costOfNewRoute returns a cost that leads to the primary, or nil if that is about equally far from all nodes.
func (s *Service) costOfNewRoute(t *routeTable, fn *perigee.Function) *placement.RouteCost {
	assumed := *cmp.Or(t.profile, &placement.Profile{})
	assumed.Routes = []placement.RouteProfile{{Name: "new routes", Trips: []placement.RoundTrips{{To: []string{placement.OwnState}, Count: 2}}}}
	if costs := assumed.Costs(fn, s.cfg.View()); costs != nil && costs[0].FollowsData() {
		return costs[0].WithoutTrials()
	}
	return nil
}

func followsPrimary(r placement.RouteProfile) bool {
	r.Trips = slices.DeleteFunc(slices.Clone(r.Trips), func(t placement.RoundTrips) bool { return !slices.Contains(t.To, placement.OwnState) })
	return r.Sequential()
}

// maxRequestsOfNewRoutes is the number of requests from which a wildcard counts as a route of its own.
const maxRequestsOfNewRoutes = 100

// mixesNewRoutes reports whether a route is a young wildcard, in whose mean the files hide the pages with several queries.
func mixesNewRoutes(r *placement.RouteProfile) bool {
	return r.Requests < maxRequestsOfNewRoutes && r.Variance > 0 && !r.Sequential() && strings.Contains(r.Name, "*")
}
