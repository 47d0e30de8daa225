package storeproxy

import (
	"net/http/httptest"
	"testing"
)

func TestBucketInTheHostIsNotTakenFromTheKey(t *testing.T) {
	for url, want := range map[string]string{
		"http://photos.localhost:9000/docs/a%20b": "/photos/docs/a%20b",
		"http://Photos.localhost/?list-type=2":    "/photos/?list-type=2",
		"http://localhost:9000/docs/a":            "/docs/a",
		"http://127.0.0.1:9000/docs/a":            "/docs/a",
	} {
		r := httptest.NewRequest("GET", url, nil)
		prepareForNode(r)
		if got := r.URL.RequestURI(); got != want {
			t.Errorf("%s is sent as %s, want %s", url, got, want)
		}
	}
}
