package kv

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// checkParameters rejects query parameters and conditions that the operation would ignore. It returns the request to
// serve, in which semicolons are escaped: URL parsers in other languages treat them as data, but Go drops the parameter.
func checkParameters(r *http.Request) (*http.Request, error) {
	if r.Header.Get("If-Unmodified-Since") != "" {
		return nil, badRequest("If-Unmodified-Since is not supported: use If-Match with the key's ETag")
	}
	if r.Header.Get("Content-Range") != "" {
		return nil, badRequest("Content-Range is not supported: write the whole value")
	}
	if r.URL.RawQuery == "" {
		return r, nil
	}

	u := *r.URL
	u.RawQuery = strings.ReplaceAll(u.RawQuery, ";", "%3B")
	r = r.WithContext(r.Context())
	r.URL = &u
	q, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return nil, badRequest("invalid query: %v: percent-encode the parameters", err)
	}

	supported := supportedParameters(r, q)
	for _, name := range slices.Sorted(maps.Keys(q)) {
		isFlag := name == "history" || name == "changes" || name == "batch"
		switch {
		case !slices.Contains(supported, name):
			return nil, badRequest("unsupported parameter %.40q: %s", name, parameterHint(r.Method, name, supported))
		case len(q[name]) > 1:
			return nil, badRequest("parameter %q is repeated: give it once", name)
		case name == "version" && q.Get(name) == "":
			return nil, badRequest("version is empty: use an ETag from ?history")
		case isFlag && !slices.Contains([]string{"", "1", "true"}, q.Get(name)):
			return nil, badRequest("parameter %q takes no value", name)
		}
	}
	return r, nil
}

func supportedParameters(r *http.Request, q url.Values) []string {
	lists := strings.TrimPrefix(r.URL.Path, "/") == ""
	switch {
	case r.Method == http.MethodPost && lists && !q.Has("add"):
		return []string{"batch"}
	case r.Method == http.MethodPost:
		return []string{"add", "ttl"}
	case r.Method == http.MethodPut:
		return []string{"ttl"}
	case !isRead(r):
		return nil
	case isQueueMessageRequest(r):
		return []string{"prefix", "from", "counts"}
	case lists && q.Has("changes"):
		return []string{"changes", "prefix", "after", "since"}
	case lists:
		return []string{"prefix", "limit", "from", "order"}
	case q.Has("history"):
		return []string{"history"}
	}
	return []string{"history", "version"}
}

func parameterHint(method, name string, supported []string) string {
	switch {
	case name == "ttl":
		return "set a ttl when you write the key, with PUT or POST"
	case name == "version" && method != http.MethodGet && method != http.MethodHead:
		return "use If-Match for a conditional write"
	case len(supported) == 0:
		return "this request takes no parameters; write a question mark in a key as %3F"
	}
	return "this request takes " + strings.Join(supported, ", ") + "; write a question mark in a key as %3F"
}
