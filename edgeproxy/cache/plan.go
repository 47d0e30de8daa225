package cache

import (
	"net/http"
	"strings"
	"time"
)

// Use is the action to take for a request.
type Use uint8

// Actions for a request.
const (
	Ask    Use = iota // call the function, because no entry is usable
	Serve             // serve the entry
	Renew             // serve the entry and revalidate it in the background
	Check             // revalidate the entry first
	Refuse            // respond with 504, because an only-if-cached request missed
)

// Plan is the result of a cache lookup.
type Plan struct {
	Use   Use
	Entry *Entry // the cached response; nil if the action is Ask or Refuse
	Why   string // why the request goes to the function (the fwd parameter of Cache-Status), if it does
	Alone bool   // do not collapse requests, because a recent response was uncacheable
	Group string // requests with the same key and group probably select the same variant
}

// Plan decides how to serve a GET or HEAD request with the given headers and Cache-Control directives.
func (c *Cache) Plan(k Key, h http.Header, reqControl Control, now time.Time) Plan {
	e, r := c.findVariant(k, h)
	p := Plan{Use: Ask, Why: "uri-miss"}
	if r != nil {
		p.Alone, p.Group = r.collapsingDisabledUntil.After(now), r.varyGroupKey(h)
		if len(r.variants) > 0 {
			p.Why = "vary-miss"
		}
	}

	switch {
	case e == nil:
	case !e.cacheControl.NoCache && !reqControl.NoCache && e.isFreshEnough(reqControl, now):
		p.Use, p.Entry, p.Why = Serve, e, ""
	default:
		p.Use, p.Entry, p.Why = Check, e, "stale"
		staleFor := -e.Left(now)
		if staleFor < 0 {
			p.Why = "request"
			if e.cacheControl.NoCache {
				p.Why = "stale"
			}
		}

		bothAcceptStale := !reqControl.Impatient() && !e.cacheControl.forbidsStale()
		if staleFor >= 0 && bothAcceptStale && e.cacheControl.StaleWhileRevalidate.covers(staleFor) {
			p.Use = Renew
		}
	}

	if reqControl.OnlyIfCached && (p.Use == Ask || p.Use == Check) {
		return Plan{Use: Refuse}
	}
	return p
}

// Shared reports whether an entry fetched for one request also satisfies another, concurrent request.
func (e *Entry) Shared(h http.Header, reqControl Control, now time.Time) bool {
	return e.Matches(h) && !e.cacheControl.NoCache && e.isFreshEnough(reqControl, now)
}

// Impatient reports whether a request restricts the age of the response.
func (c *Control) Impatient() bool { return c.NoCache || c.MaxAge.isSet() || c.MinFresh.isSet() }

// isFreshEnough reports whether an entry can serve a request without revalidation (RFC 9111, sections 4.2 and 5.2.1).
func (e *Entry) isFreshEnough(reqControl Control, now time.Time) bool {
	left := e.Left(now)
	switch {
	case reqControl.MaxAge.isSet() && e.Age(now) > reqControl.MaxAge.duration():
		return false
	case reqControl.MinFresh.isSet() && left < reqControl.MinFresh.duration():
		return false
	case left > 0:
		return true
	}
	return reqControl.MaxStale.isSet() && !e.cacheControl.forbidsStale() && -left <= reqControl.MaxStale.duration()
}

// varyGroupKey returns a key made of the request headers on which the latest response varied.
func (r *variantSet) varyGroupKey(h http.Header) string {
	if len(r.variants) == 0 || len(r.variants[0].vary) == 0 {
		return ""
	}
	var b strings.Builder
	for _, s := range r.variants[0].vary {
		b.WriteString(normalizeHeader(s.name, h[s.name]))
		b.WriteByte(0)
	}
	return b.String()
}
