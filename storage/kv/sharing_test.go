package kv

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestOtherFunctionUsesABucketOnlyWhileItsOwnerConsents(t *testing.T) {
	t.Parallel()
	consent := &[]string{"page"}
	w := newWorld(t, map[string]perigee.Bucket{
		"cart":    {ID: "1", StoredAs: "old", AllowedFunctions: consent},
		"totals":  {AllowedFunctions: consent},
		"private": {},
		"theirs":  {Function: "other"},
	}, "fra", "ams", "iad")
	w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.On = []perigee.Trigger{{Queue: "jobs"}} })
	w.run()
	w.must(w.node["fra"].groups.Found(t.Context(), function))
	page := &perigee.Manifest{Name: "page", Reads: "local", State: map[string]perigee.Bucket{
		"basket":  {ID: "1", Function: function},
		"totals":  {Function: function},
		"private": {Function: function},
		"missing": {Function: function},
		"old":     {},
	}}
	expect := func(node perigee.NodeID, method, bucket, path, body string, status int, text string) {
		t.Helper()
		r := httptest.NewRequest(method, "http://"+bucket+".state.internal/"+path, strings.NewReader(body))
		resp, err := w.service(node).TransportFor(page, nil).RoundTrip(r)
		w.must(err)
		defer resp.Body.Close()
		if got, _ := io.ReadAll(resp.Body); resp.StatusCode != status || !strings.Contains(string(got), text) {
			t.Errorf("%s %s %s on %s: %d %q, want %d %q", method, r.URL, body, node, resp.StatusCode, got, status, text)
		}
	}
	putInto := func(bucket string) string {
		return `{"operations": [{"op": "put", "key": "b", "value": "2"}, {"op": "put", "bucket": "` + bucket + `", "key": "b", "value": "3"}]}`
	}
	expect("ams", "PUT", "basket", "a", "shared", 204, "")
	w.want("fra", "GET", key, "", 200, "shared")
	expect("ams", "GET", "basket", "a", "", 200, "shared")
	expect("iad", "GET", "basket", "a", "", 403, "may not be used on iad")
	expect("fra", "GET", "private", "a", "", 403, "state.private.allowed_functions")
	expect("fra", "GET", "missing", "a", "", 400, "owns no bucket missing")

	expect("ams", "POST", "basket", "?batch", putInto("totals"), 200, "etag")
	w.want("fra", "GET", "totals.state.internal/b", "", 200, "3")
	expect("fra", "POST", "basket", "?batch", putInto("private"), 400, "shares no bucket")
	expect("fra", "POST", "basket", "?batch", putInto("old"), 400, "the same owner")
	expect("fra", "POST", "old", "?batch", putInto("basket"), 400, "belongs to shop")
	expect("fra", "POST", "basket", "?batch", `{"operations": [{"op": "send", "queue": "jobs", "value": "1"}]}`, 400, "cannot send")

	resp, err := w.service("fra").Do(function, "theirs", httptest.NewRequest("PUT", "/a", nil))
	resp.Body.Close()
	if err == nil || !strings.Contains(err.Error(), "belongs to other") {
		t.Errorf("an operator got %v", err)
	}
	if _, own := w.service("fra").declaredLimits(page, "basket"); own {
		t.Error("a function keeps a copy of a bucket that it only binds")
	}

	w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.State = map[string]perigee.Bucket{"totals": {}} })
	expect("fra", "GET", "totals", "b", "", 403, "does not let page")
}
