package kv

import (
	"cmp"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
)

// readsLocal is the value of perigee.Manifest.Reads and perigee.Bucket.Reads that allows local reads.
const readsLocal = "local"

// maxBookmarkBytes exceeds every valid bookmark.
const maxBookmarkBytes = 64

// mayReadLocally reports whether a guest's manifest lets this node's copy serve a request.
func mayReadLocally(r *http.Request, bucket string) bool {
	m, _ := r.Context().Value(manifestKey{}).(*perigee.Manifest)
	if m == nil || !isRead(r) {
		return false
	}
	declared, ok := manifest.FindStored(m.State, bucket)
	if !ok || cmp.Or(declared.Reads, m.Reads) != readsLocal {
		return false
	}
	for _, line := range r.Header.Values("Cache-Control") {
		for directive := range strings.SplitSeq(line, ",") {
			if strings.EqualFold(strings.TrimSpace(directive), "no-cache") {
				return false
			}
		}
	}
	return true
}

func isBookmarkRequest(r *http.Request) bool {
	return (r.URL.RawQuery == "bookmark" || r.URL.RawQuery == "bookmark=") && strings.TrimPrefix(r.URL.Path, "/") == ""
}

// serveBookmark serves GET and PUT /?bookmark from the request's session, without contacting another node.
func serveBookmark(function string, r *http.Request) *http.Response {
	defer closeBody(r)
	session := group.SessionOf(r.Context(), function)
	switch cmp.Or(r.Method, http.MethodGet) {
	case http.MethodGet:
		return group.Respond(r, http.StatusOK, http.Header{"Content-Type": {"text/plain; charset=utf-8"}}, []byte(session.Bookmark()))
	case http.MethodPut:
		text, err := io.ReadAll(io.LimitReader(cmp.Or[io.ReadCloser](r.Body, http.NoBody), maxBookmarkBytes))
		if err != nil {
			return group.ErrorResponse(r, badRequest("the bookmark is incomplete: %v", err))
		}
		session.UseBookmark(strings.TrimSpace(string(text)))
		return group.Respond(r, http.StatusNoContent, http.Header{}, nil)
	}
	return group.ErrorResponse(r, group.Errorf(http.StatusMethodNotAllowed, "%.20s is not supported: GET returns a bookmark, and PUT uses one", r.Method))
}
