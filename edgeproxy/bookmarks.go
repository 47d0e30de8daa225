package edgeproxy

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/cache"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
)

// Local reads must see the writes that a request depends on, which the bookmark.Set in its context lists. This file carries
// the Set across hops, and between the requests of a browser in one cookie for each function that was written.

const (
	// bookmarkCookiePrefix is followed by a bookmark.Key. The value is a bookmark.Position.
	bookmarkCookiePrefix = "perigee-reads-"
	// streamedCookieLifetime is how long a browser reads at the primaries after a response that may be followed by writes.
	streamedCookieLifetime = 30 * time.Second
)

// usesReadsCookie reports whether a revision that serves clients has reads_cookie. During a split, a client's next request
// may reach the other one.
func (v *requestState) usesReadsCookie() bool {
	if v.fn.Live.Manifest.ReadsCookie {
		return true
	}

	fn := v.view.Desired.Functions[v.fn.Name]
	if fn == nil {
		return false
	}
	return fn.Live.Manifest.ReadsCookie || (fn.Split != nil && fn.Split.Candidate.Manifest.ReadsCookie)
}

// takeBookmarkCookies starts the Set of a client's request to a function with reads_cookie, and removes the cookies from
// the header for the guest.
func (v *requestState) takeBookmarkCookies(ctx context.Context, forwarded http.Header) context.Context {
	if !v.usesReadsCookie() || v.targetFunction != nil {
		return ctx
	}
	v.cookieBookmarks = &bookmark.Set{}
	var lines []string
	for _, line := range forwarded["Cookie"] {
		if !strings.Contains(line, bookmarkCookiePrefix) {
			lines = append(lines, line)
			continue
		}
		var kept []string
		for pair := range strings.SplitSeq(line, ";") {
			pair = strings.TrimSpace(pair)
			if ours, ok := strings.CutPrefix(pair, bookmarkCookiePrefix); ok {
				key, position, _ := strings.Cut(ours, "=")
				v.cookieBookmarks.Add(bookmark.Received, bookmark.ParseKey(key), bookmark.Parse(position))
			} else if pair != "" {
				kept = append(kept, pair)
			}
		}
		if kept != nil {
			lines = append(lines, strings.Join(kept, "; "))
		}
	}
	setOrDelete(forwarded, "Cookie", lines)
	return bookmark.With(ctx, v.cookieBookmarks)
}

// followsWrite reports whether a cached response could hide a write that local reads promise to show.
func (v *requestState) followsWrite() bool {
	related := bookmark.From(v.outRequest.Context())
	if v.usesReadsCookie() {
		return related.Positions(bookmark.Received, bookmark.Written) != nil
	}
	_, change := related.Required(bookmark.KeyOf(v.fn.Name)) // the cookie or the writes of a caller
	return change != 0 && manifest.HasLocalReads(&v.fn.Live.Manifest)
}

// cacheFillContext returns the context for a cache fill that the request starts. Its writes count as those of the request.
// Shortly after an invalidation it reads at the primaries, because a stale copy would put the old response back for its whole
// lifetime.
func (v *requestState) cacheFillContext(k cache.Key) context.Context {
	ctx := context.WithoutCancel(v.clientRequest.Context())
	related := bookmark.From(v.outRequest.Context())
	if v.proxy.responseCache.store.MayHaveChanged(k, time.Now().Add(-bookmark.Lifetime)) {
		if related == nil {
			related = &bookmark.Set{}
		}
		related.Add(bookmark.Received, bookmark.AllFunctions, bookmark.Unknown)
	}
	if related == nil {
		return ctx
	}
	return bookmark.With(ctx, related)
}

// setBookmarkCookies adds the cookies for the request's writes to a response header.
func (v *requestState) setBookmarkCookies(h http.Header) {
	set := func(key bookmark.Key, p bookmark.Position, lifetime time.Duration) {
		c := http.Cookie{
			Name:     bookmarkCookiePrefix + key.String(),
			Value:    p.String(),
			Path:     "/",
			MaxAge:   int(lifetime / time.Second),
			Secure:   v.meta.scheme == "https",
			HttpOnly: true,
			SameSite: http.SameSiteLaxMode,
		}
		h["Set-Cookie"] = append(slices.Clip(h["Set-Cookie"]), c.String())
	}

	// A function that is still running may write after the header, when it is too late for a cookie with the position.
	streams := v.receipt.Partial && v.response.hasBodyOfUnknownLength() && v.sentError == nil
	if streams && !isSafeMethod(v.clientRequest.Method) {
		set(bookmark.AllFunctions, bookmark.Unknown, streamedCookieLifetime)
		return
	}

	written := v.cookieBookmarks.Positions(bookmark.Written)
	for _, key := range slices.Sorted(maps.Keys(written)) {
		set(key, written[key], bookmark.Lifetime)
	}
}

// noteHopWrites adds the writes that a worker reports in a response header. h is nil if there was no response.
func (v *requestState) noteHopWrites(ctx context.Context, h http.Header) {
	related := bookmark.From(ctx)
	if related == nil {
		return
	}
	if text := h.Get(headerHopBookmarks); text != "" {
		related.AddText(bookmark.Written, text)
	} else if !isSafeMethod(v.clientRequest.Method) { // the worker was lost
		related.Add(bookmark.Written, bookmark.KeyOf(v.fn.Name), bookmark.Unknown)
	}
}

// watchSessionWrites covers the calls of an RPC session, which fall between the header and the trailer that report writes. Each
// of the callee's later messages counts as a write to any function. end gives the response its own body back.
func (v *requestState) watchSessionWrites(ctx context.Context, resp *http.Response) (end func()) {
	related := bookmark.From(ctx)
	if related == nil || !reqctx.IsRPCSession(v.outRequest.Header) || !reqctx.IsRPCSession(resp.Header) {
		return func() {}
	}

	body := resp.Body
	resp.Body = reqctx.WatchLaterMessages(body, related.AddPossibleWrite)
	return func() { resp.Body = body }
}

// watchCallerWrites is the other direction: the caller may have written before each of its later messages.
func watchCallerWrites(r *http.Request, related *bookmark.Set) {
	if r.Body != nil && reqctx.IsRPCSession(r.Header) {
		r.Body = reqctx.WatchLaterMessages(r.Body, func() { related.Add(bookmark.Received, bookmark.AllFunctions, bookmark.Unknown) })
	}
}
