package kv

import (
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/storage/group"
)

// MaxKey is the maximum length of a key in bytes.
const MaxKey = 1024

const defaultMediaType = "application/octet-stream"

// bucketOf returns the bucket in a URL of the form http://BUCKET.state.internal/KEY.
func bucketOf(u *url.URL) (bucket string, ok bool) {
	if u == nil || u.Scheme != "http" {
		return "", false
	}
	return strings.CutSuffix(strings.ToLower(u.Host), ".state.internal")
}

// keyOf returns the key in a URL, or "" if the request is about the whole bucket.
func keyOf(u *url.URL) (string, error) {
	key := strings.TrimPrefix(u.Path, "/")
	return key, checkKey(key)
}

func checkKey(key string) error {
	if len(key) > MaxKey {
		return badRequest("the key has %d bytes: use at most %d, a digest of it for example", len(key), MaxKey)
	}
	if !utf8.ValidString(key) {
		return badRequest("the key is not UTF-8: encode it, for example as base64")
	}
	return nil
}

func badRequest(format string, args ...any) error {
	return group.Errorf(http.StatusBadRequest, format, args...)
}

// entityTags returns the tags in an If-Match or If-None-Match header.
func entityTags(h http.Header, name string) (tags []string) {
	for _, line := range h.Values(name) {
		for tag := range strings.SplitSeq(line, ",") {
			tags = append(tags, strings.TrimPrefix(strings.TrimSpace(tag), "W/"))
		}
	}
	return tags
}

// maxStale returns how old the result of a read may be (RFC 9111, section 5.2.1.2), and false if it must be current.
func maxStale(r *http.Request) (time.Duration, bool) {
	if !isRead(r) {
		return 0, false
	}
	for _, line := range r.Header.Values("Cache-Control") {
		for part := range strings.SplitSeq(line, ",") {
			name, value, limited := strings.Cut(strings.TrimSpace(part), "=")
			if !strings.EqualFold(name, "max-stale") {
				continue
			}
			if !limited {
				return math.MaxInt64, true
			}
			if n, err := strconv.ParseUint(strings.Trim(value, `"`), 10, 32); err == nil {
				return time.Duration(n) * time.Second, true
			}
		}
	}
	return 0, false
}
