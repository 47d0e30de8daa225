package cache

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Rules holds the cache settings from a function's manifest.
type Rules struct {
	Cookies    string   // how cookies affect caching; see perigee.Cache.Cookies
	Heuristics bool     // a Last-Modified alone makes a response fresh for a tenth of its age
	Keyed      []string // canonical names of request headers on which every response varies
}

// Exchange holds the headers of a request to a function and of its response.
type Exchange struct {
	Request  http.Header // the request headers that were passed to the function
	Status   int
	Response http.Header
	Asked    time.Time // when the request was sent
	Answered time.Time // when the response header arrived
}

// Heuristic freshness (RFC 9111, section 4.2.2).
const (
	heuristicAgeDivisor  = 10
	maxHeuristicLifetime = 24 * time.Hour
)

// Judge decides whether the response to a GET is cacheable (RFC 9111, section 3). It returns either an entry without a
// body or the reason for not caching.
func (r *Rules) Judge(x Exchange) (*Entry, string) {
	// The directives come from Perigee-Cdn-Cache-Control or CDN-Cache-Control if one is valid, and only otherwise from
	// Cache-Control (RFC 9213).
	h, c := x.Response, responseCacheControl(x.Response)
	vary, variesOnAnything := varyHeaderNames(h, r.Keyed)
	switch {
	case x.Status == http.StatusPartialContent || x.Status == http.StatusNotModified || x.Status < 200:
		return nil, "status"
	case c.MustUnderstand && !implementsCachingForStatus(x.Status):
		return nil, "status"
	case c.NoStore && !c.MustUnderstand: // must-understand overrides no-store (RFC 9111, section 5.2.2.3)
		return nil, "no-store"
	case c.Private:
		return nil, "private"
	case variesOnAnything:
		return nil, "vary"
	case len(h["Set-Cookie"]) > 0 && r.Cookies == perigee.CookiesBypass:
		return nil, "set-cookie"
	case len(x.Request["Authorization"]) > 0 && !c.allowsSharingAuthorized():
		return nil, "authorization"
	case len(h["Trailer"]) > 0: // an Entry has no place for trailers
		return nil, "trailer"
	}

	e := &Entry{
		Status:       x.Status,
		Header:       cacheableHeaders(h),
		tags:         tagsOf(h),
		cacheControl: c,
		requestedAt:  x.Asked,
		vary:         varyValues(vary, x.Request),
	}
	if r.Cookies == perigee.CookiesStrip {
		delete(e.Header, "Set-Cookie")
	}

	// A no-cache response needs no lifetime, because it is revalidated before each use.
	explicit := false
	if e.freshnessLifetime, explicit = explicitLifetime(h, c, x.Answered); !explicit && !c.NoCache {
		if e.freshnessLifetime = r.heuristicLifetime(h, c, x); e.freshnessLifetime <= 0 {
			return nil, "no-lifetime"
		}
	}

	// A response that is stale on arrival is worth keeping only if it can be revalidated or served stale.
	e.initialAge = initialAge(h, x)
	staleOnArrival := e.freshnessLifetime <= e.initialAge || c.NoCache
	if staleOnArrival && !e.Validators(http.Header{}) && !c.hasStaleWindow() { // asks only whether it has a validator
		return nil, "stale"
	}

	// A cache must add a missing Date (RFC 9110, section 6.6.1).
	if _, ok := e.Header["Date"]; !ok {
		e.Header["Date"] = []string{x.Answered.UTC().Format(http.TimeFormat)}
	}
	e.size = entryOverheadBytes + headerSize(e.Header)
	return e, ""
}

// WithBody sets the body of an entry returned by Judge.
func (e *Entry) WithBody(body []byte) *Entry {
	e.Body = body
	e.size += cap(body)
	return e
}

// Freshen returns the entry updated by a 304 response (RFC 9111, section 4.3.4), and reports whether it is still
// cacheable.
func (r *Rules) Freshen(e *Entry, x Exchange) (*Entry, bool) {
	h := maps.Clone(e.Header)
	for name, values := range cacheableHeaders(x.Response) {
		if !isBodyMetadataHeader(name) {
			h[name] = values
		}
	}
	if len(x.Response["Age"]) == 0 {
		delete(h, "Age")
	}
	if len(x.Response["Date"]) == 0 {
		h["Date"] = []string{x.Answered.UTC().Format(http.TimeFormat)}
	}
	x.Status, x.Response = e.Status, h
	if fresh, _ := r.Judge(x); fresh != nil {
		return fresh.WithBody(e.Body), true
	}
	return &Entry{Status: e.Status, Header: h, Body: e.Body, requestedAt: x.Asked, initialAge: initialAge(h, x)}, false
}

// isBodyMetadataHeader reports whether a header describes the stored body, so that a 304 must not update it.
func isBodyMetadataHeader(name string) bool {
	switch name {
	case "Content-Length", "Content-Encoding", "Content-Range", "Content-Md5", "Content-Digest", "Repr-Digest", "Etag":
		return true
	}
	return false
}

// cacheableHeaders returns the response headers to cache. The caller has already removed hop-by-hop headers.
func cacheableHeaders(h http.Header) http.Header {
	out := make(http.Header, len(h)+1)
	for name, values := range h {
		switch name {
		case "Trailer", "Proxy-Authentication-Info":
		default:
			if !strings.HasPrefix(name, http.TrailerPrefix) {
				out[name] = slices.Clone(values)
			}
		}
	}
	return out
}

// varyHeaderNames returns the sorted names of the request headers on which a response varies. any is true for
// "Vary: *".
func varyHeaderNames(h http.Header, keyed []string) (names []string, any bool) {
	names = slices.Clone(keyed)
	for _, line := range h["Vary"] {
		for name := range strings.SplitSeq(line, ",") {
			switch name = strings.Trim(name, " \t"); name {
			case "*":
				return nil, true
			case "":
			default:
				names = append(names, http.CanonicalHeaderKey(name))
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), false
}

func varyValues(names []string, request http.Header) []varyValue {
	list := make([]varyValue, len(names))
	for i, name := range names {
		list[i] = varyValue{name, normalizeHeader(name, request[name])}
	}
	return list
}

// implementsCachingForStatus reports whether this cache implements all caching rules for a status, as must-understand
// requires.
func implementsCachingForStatus(status int) bool {
	switch status {
	case 200, 203, 204, 300, 301, 302, 303, 307, 308, 400, 401, 403, 404, 405, 410, 414, 421, 451, 500, 501, 502, 503, 504:
		return true
	}
	return false
}

// explicitLifetime returns the explicit freshness lifetime of a response (RFC 9111, section 4.2.1).
func explicitLifetime(h http.Header, c Control, answered time.Time) (d time.Duration, explicit bool) {
	switch expires := h["Expires"]; {
	case c.SharedMaxAge.isSet():
		return c.SharedMaxAge.duration(), true
	case c.MaxAge.isSet():
		return c.MaxAge.duration(), true
	case c.fromCDNCacheControl || len(expires) == 0:
		return 0, false
	default:
		at, err := http.ParseTime(expires[0])
		if err != nil || len(expires) > 1 {
			return 0, true // an invalid Expires means already expired
		}
		return max(0, at.Sub(dateOf(h, answered))), true
	}
}

func (r *Rules) heuristicLifetime(h http.Header, c Control, x Exchange) time.Duration {
	eligible := c.Public || isHeuristicallyCacheable(x.Status)
	if !r.Heuristics || c.NoCache || !eligible {
		return 0
	}

	changed, err := http.ParseTime(http.Header(h).Get("Last-Modified"))
	if err != nil {
		return 0
	}
	return min(dateOf(h, x.Answered).Sub(changed)/heuristicAgeDivisor, maxHeuristicLifetime)
}

// isHeuristicallyCacheable reports whether a status is heuristically cacheable (RFC 9110, section 15.1).
func isHeuristicallyCacheable(status int) bool {
	switch status {
	case 200, 203, 204, 300, 301, 308, 404, 405, 410, 414, 501:
		return true
	}
	return false
}

// dateOf returns the Date of a response, or its arrival time if the header is missing or invalid.
func dateOf(h http.Header, answered time.Time) time.Time {
	if t, err := http.ParseTime(h.Get("Date")); err == nil {
		return t
	}
	return answered
}

// initialAge returns the age of a response at the time of the request (RFC 9111, section 4.2.3). An invalid Age counts
// as the maximum, because an upstream cache has held the response for an unknown time.
func initialAge(h http.Header, x Exchange) time.Duration {
	age := time.Duration(0)
	if lines := h["Age"]; len(lines) > 0 {
		d := parseDeltaSeconds(lines[0])
		if len(lines) > 1 || !isNumber(lines[0]) {
			d = maxDeltaSeconds
		}
		age = d.duration()
	}
	return max(age, x.Answered.Sub(dateOf(h, x.Answered)).Truncate(time.Second))
}

func isNumber(s string) bool {
	return s != "" && strings.Trim(s, "0123456789") == ""
}
