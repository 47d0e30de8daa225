package blob

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func FuzzParseRequest(f *testing.F) {
	f.Add("key=a&uploadId=1", `%7B"onlyIf":{"etagMatches":["a"]}}`, "bytes=1-2", int64(5))
	f.Add("limit=1&include=httpMetadata", "", "bytes=-9", int64(0))
	f.Fuzz(func(t *testing.T, query, options, byteRange string, size int64) {
		if in, err := parseRequest(&http.Request{URL: &url.URL{RawQuery: query}, Header: http.Header{Header: {options}}}); err == nil {
			_, _ = parseListOptions(in.query)
		}
		if r, ok := rangeOrAll(ParseRange(byteRange)).within(max(0, size)); ok && (r.Offset < 0 || r.Length > size-r.Offset) {
			t.Errorf("%q selects %+v of %d bytes", byteRange, r, size)
		}
	})
}

func FuzzEscapeKey(f *testing.F) {
	for _, key := range []string{"a/b", "../x", "/a//b/", "...", "a/."} {
		f.Add(key, 2)
	}
	f.Fuzz(func(t *testing.T, key string, cut int) {
		name := escapeKey(key)
		if back, ok := unescapeKey(name); !ok || back != key {
			t.Errorf("%q becomes %q and then %q", key, name, back)
		}
		for segment := range strings.SplitSeq(name, "/") {
			if segment == "" || segment == "." || segment == ".." {
				t.Errorf("%q is no plain path", name)
			}
		}
		if prefix := key[:max(0, min(cut, len(key)))]; !strings.HasPrefix(name, escapePrefix(prefix)) {
			t.Errorf("a listing of %q misses %q", prefix, key)
		}
	})
}
