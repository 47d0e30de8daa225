package worker

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/placement"
)

func TestOnlyBucketRequestsThatNeedThePrimaryAreRoundTrips(t *testing.T) {
	m := &perigee.Manifest{Reads: "local", State: map[string]perigee.Bucket{
		"links": {}, "carts": {Reads: "primary"}, "legacy": {Store: perigee.StoreNATS},
	}}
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
		r.Header.Set("Cache-Control", tt.cacheControl)
		if (bucketDestination(nil, m, r) == placement.OwnState) != tt.want {
			t.Errorf("%+v", tt)
		}
	}
}

func TestQueueMessageIsARoundTripToItsPrimary(t *testing.T) {
	cluster := viewtest.New(perigee.Manifest{Name: "mailer"})
	cluster.AddNodes(feature.Level, "wdc-1")
	cluster.Claim("mailer", &perigee.Primary{Node: "wdc-1", Number: 1 << 44})
	router := &serviceRouter{bindings: &bindings{view: cluster.View}, manifest: &perigee.Manifest{Name: "shop"}}
	for range guestServices {
		router.services = append(router.services, inProcess{http.NotFoundHandler()})
	}
	trace := roundtrip.NewTrace(nil)
	for _, host := range []string{"jobs.queue", "jobs.shop.queue", "jobs.mailer.queue", "jobs.unknown.queue", "local.cache"} {
		resp, err := router.RoundTrip(httptest.NewRequestWithContext(roundtrip.With(t.Context(), trace), http.MethodPost, "http://"+host+".internal/", nil))
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	if steps, _ := trace.Finish(); !maps.Equal(steps, map[string]int{placement.OwnState: 2, "queue:wdc": 1}) {
		t.Error(steps)
	}
}

func TestOnlyHandshakeWhoseSocketEndsAtThePrimaryCounts(t *testing.T) {
	for _, c := range []struct {
		first, object  string
		accepted, want bool
	}{
		{placement.OwnState, placement.OwnObjects, true, true},
		{placement.OwnState, placement.OwnObjects, false, false},
		{placement.OwnState, "objects:syd", true, false},
		{"host:example.com:443", placement.OwnObjects, true, false},
	} {
		trace := roundtrip.NewTrace(nil)
		trace.Begin(c.first).End(1)
		trace.BeginObjectCall().End(c.object, c.accepted)
		if steps, _ := trace.Finish(); socketEndsAtPrimary(trace, steps) != c.want {
			t.Errorf("%+v", c)
		}
	}
}
