package edgeproxy

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/bookmark"
)

// Local reads must see the writes that a request depends on, which the bookmark.Set in its context lists. This file carries
// the Set across hops, and between the requests of a browser in one cookie for each function that was written.

const (
	// bookmarkCookiePrefix is followed by a bookmark.Key. The value is a bookmark.Position.
	bookmarkCookiePrefix = "perigee-reads-"
	// streamedCookieLifetime is how long a browser reads at the primaries after a response that may be followed by writes.
	streamedCookieLifetime = 30 * time.Second
)

// takeBookmarkCookies starts the Set of a client's request to a function with reads_cookie, and removes the cookies from
// the header for the guest.
func (v *requestState) takeBookmarkCookies(ctx context.Context, forwarded http.Header) context.Context {
	if !v.fn.Live.Manifest.ReadsCookie || v.targetFunction != nil {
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

// followsWrite reports whether a cached response could hide a write that reads_cookie promises to show.
func (v *requestState) followsWrite() bool {
	return v.fn.Live.Manifest.ReadsCookie && bookmark.From(v.outRequest.Context()).Positions(bookmark.Received, bookmark.Written) != nil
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
	streams := v.receipt.Partial && v.response.contentLength < 0 && !v.response.mustOmitBody && v.sentError == nil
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
	} else if !isSafeMethod(v.clientRequest.Method) { // the worker was lost, or runs an earlier release
		related.Add(bookmark.Written, bookmark.KeyOf(v.fn.Name), bookmark.Unknown)
	}
}
