package remote

import (
	"io"
	"net/http"
)

// KeyRequest builds the request that a function would send for a key.
func KeyRequest(method, key, query string, value io.Reader) *http.Request {
	r, _ := http.NewRequest(method, "http://bucket/", value) // the URL is constant
	r.URL.Path, r.URL.RawQuery = "/"+key, query
	return r
}
