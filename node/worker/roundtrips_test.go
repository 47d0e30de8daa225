package worker

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestOnlyBucketRequestsThatNeedThePrimaryAreRoundTrips(t *testing.T) {
	c := countedBuckets{manifest: &perigee.Manifest{Reads: "local", State: map[string]perigee.Bucket{
		"links": {}, "carts": {Reads: "primary"}, "legacy": {Store: perigee.StoreNATS},
	}}}
	for _, tt := range []struct {
		method, bucket, cacheControl string
		want                         bool
	}{
		{http.MethodGet, "links", "", false},
		{http.MethodGet, "links", "no-cache", true},
		{http.MethodPut, "links", "", true},
		{http.MethodGet, "carts", "", true},
		{http.MethodOptions, "carts", "", false},
		{http.MethodPut, "legacy", "", false},
		{http.MethodPut, "unknown", "", false},
	} {
		r := httptest.NewRequest(tt.method, "http://"+tt.bucket+".state.internal/key", nil)
		if r.Header.Set("Cache-Control", tt.cacheControl); c.needsPrimary(r) != tt.want {
			t.Errorf("%+v", tt)
		}
	}
}
