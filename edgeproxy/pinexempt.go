package edgeproxy

import (
	"bytes"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/cache"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/placement"
)

// With pin_exempt, a gateway outside a function's pin may keep some of its responses. It never gets the bundle, so it learns
// that a URL is a public file from the worker's response, and then fetches the whole file into its response cache. Any
// gateway that the hard rules allow does the same for a function whose requests all go to one instance.

const (
	// publicFileScheme precedes the scheme in a file's cache key. Files are shared with clients for which the function's own
	// responses are not, so the two must never match.
	publicFileScheme = "file+"

	// publicFileLifetime is the gateway's own Cache-Control for files, which cannot change within a revision.
	publicFileLifetime = "max-age=604800"
)

// rulesForResponses returns the rules that say where responses of a kind, such as perigee.ExemptCache, may be kept.
func rulesForResponses(p *perigee.Policy, kind string) *perigee.Policy {
	if !slices.Contains(p.PinExempt, kind) {
		return p
	}
	unpinned := *p
	unpinned.Pin = nil
	return &unpinned
}

// mayKeepResponses reports whether a node may keep any of a function's responses.
func mayKeepResponses(fn *perigee.Function, node perigee.NodeClaims, regions *perigee.Regions) bool {
	allowed := func(kind string) bool {
		_, ok := placement.Allowed(rulesForResponses(fn.Policy(), kind), node, regions)
		return ok
	}

	if fn.Live.Manifest.Cache.Enabled && allowed(perigee.ExemptCache) {
		return true
	}
	return manifest.GatewaysKeepFiles(fn) && allowed(perigee.ExemptFiles)
}

// mayServeHere reports whether the hard rules let this gateway answer the client with a kept response of the given kind.
func (v *requestState) mayServeHere(kind string) bool {
	_, ok := placement.AllowedFrom(rulesForResponses(v.fn.Policy(), kind), v.meta.clientRegion, v.proxy.ownCertificateClaims(v.view), v.view.Desired.Regions)
	return ok
}

// lookUpPublicFile returns the cache's state for the request's URL as a public file. ok is false if the request must not be
// answered with one.
func (v *requestState) lookUpPublicFile() (key cache.Key, plan cache.Plan, ok bool) {
	r := v.clientRequest
	switch {
	case !manifest.GatewaysKeepFiles(v.fn), v.proxy.responseCache == nil:
		return key, plan, false
	case r.Method != http.MethodGet && r.Method != http.MethodHead, v.body != nil, v.upgrade != nil, v.isTrigger():
		return key, plan, false
	case reqctx.ServiceCallOf(v.outRequest.Header).NamesEntrypoint():
		return key, plan, false
	case v.regionSteering.Mode == placement.SteerForce, !v.mayServeHere(perigee.ExemptFiles):
		return key, plan, false
	}
	v.proxy.ObeyPurges()
	key = v.publicFileKey()
	return key, v.proxy.responseCache.store.Plan(key, nil, cache.ParseControl(nil), time.Now()), true
}

func (v *requestState) publicFileKey() cache.Key {
	key := v.cacheKey()
	key.Scheme = publicFileScheme + key.Scheme
	return key
}

// keptPublicFile returns the file that answers the request, if this gateway has it.
func (v *requestState) keptPublicFile() (*cache.Entry, bool) {
	_, plan, ok := v.lookUpPublicFile()
	return plan.Entry, ok && plan.Use == cache.Serve
}

// servePublicFile responds as the worker would.
func (v *requestState) servePublicFile(file *cache.Entry) {
	v.setCacheStatus(cacheHit, cache.Status{Hit: true})
	v.markServedFromCache()
	h, r := v.response.Header(), v.clientRequest
	v.response.cached = storedBody{v.publicFileKey(), file}
	file.WriteHead(h, time.Now())
	delete(h, "Age") // the file is current, however long ago it was fetched
	delete(h, "Date")
	if since := r.Header.Get("If-Modified-Since"); since != "" && since != h.Get("Last-Modified") { // a rollback restores an earlier time
		r = r.Clone(r.Context())
		r.Header.Del("If-Modified-Since")
	}
	v.serveContent(r, bytes.NewReader(file.Body))
}

// notePublicFile handles a worker's response that is marked as a public file. That response may be partial or have no
// body, so the file is fetched in the background.
func (v *requestState) notePublicFile(status int) {
	if v.fileFill != nil {
		v.fileFill.isPublicFile = true
		return
	}
	if status != http.StatusOK && status != http.StatusPartialContent && status != http.StatusNotModified {
		return
	}
	if key, plan, ok := v.lookUpPublicFile(); ok && plan.Use != cache.Serve && !plan.Alone {
		plan.Entry = nil
		v.joinOrStartCacheFill(&cacheLookup{key: key, header: http.Header{}, meta: v.meta, forPublicFile: true}, &plan, true)
	}
}

// judgePublicFile is cache.Rules.Judge for the fill of a public file.
func (f *cacheFill) judgePublicFile(x cache.Exchange) (*cache.Entry, string) {
	if !f.isPublicFile || x.Status != http.StatusOK {
		return nil, "status"
	}
	x.Response = x.Response.Clone()
	x.Response[cache.TargetedField] = []string{publicFileLifetime}
	return (&cache.Rules{Cookies: perigee.CookiesPass}).Judge(x)
}
