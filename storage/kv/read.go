package kv

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// bucketReader serves GET and HEAD requests.
type bucketReader struct {
	keyspace
	listings *keyListingCache
}

func (b bucketReader) hasValue(e *store.Entry) bool { return e.HasValue(b.limits(), b.now()) }

func (b bucketReader) serve(r *http.Request) (*http.Response, error) {
	key, err := keyOf(r.URL)
	switch q := r.URL.Query(); {
	case err != nil:
		return nil, err
	case key == "" && q.Has("changes"):
		return b.serveChanges(r)
	case key == "" && q.Has("order"):
		return b.serveListByKey(r)
	case key == "":
		return b.serveList(r)
	case q.Has("history"):
		return b.serveHistory(r, key)
	default:
		return b.serveValue(r, key, q.Get("version"))
	}
}

func (b bucketReader) serveValue(r *http.Request, key, version string) (*http.Response, error) {
	var e *store.Entry
	var err error
	if version == "" {
		e, err = b.get(key)
	} else {
		e, err = b.getVersion(key, `"`+strings.Trim(version, `"`)+`"`)
	}
	if err != nil {
		return nil, err
	}
	if !b.hasValue(e) {
		return nil, group.Errorf(http.StatusNotFound, "key %.80q has no value", key)
	}
	h := validatorHeaders(e.Version, e.Time)
	if tags := entityTags(r.Header, "If-Match"); len(tags) > 0 && !store.Matches(tags, e) {
		return group.Respond(r, http.StatusPreconditionFailed, h, nil), nil
	}
	if store.Matches(entityTags(r.Header, "If-None-Match"), e) {
		return group.Respond(r, http.StatusNotModified, h, nil), nil
	}
	h.Set("Content-Type", cmp.Or(e.Type, defaultMediaType))
	return group.Respond(r, http.StatusOK, h, e.Value), nil
}

func validatorHeaders(v store.Version, modified time.Time) http.Header {
	return http.Header{"Etag": {v.ETag()}, "Last-Modified": {modified.UTC().Format(http.TimeFormat)}}
}

// serveHistory serves GET /KEY?history with the stored versions, newest first.
func (b bucketReader) serveHistory(r *http.Request, key string) (*http.Response, error) {
	list, err := b.history(key)
	if err != nil {
		return nil, err
	}
	out := List{Keys: []Listed{}}
	for _, e := range slices.Backward(list) {
		if b.hasValue(e) {
			out.Keys = append(out.Keys, toListedKey(e))
		}
	}
	return group.RespondJSON(r, out)
}
