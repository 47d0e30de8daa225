package blob_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestLocalReadsNeedNoCallAndSeeTheRequestsWrites(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{Reads: "local"}, nil, "fra", "ams", "cdg")
	w.AwaitMajority(w.function)
	var calls atomic.Int64
	w.loseResponse.Store(new(func(r *http.Request) bool {
		if strings.HasPrefix(r.URL.Path, "/blobs/") {
			calls.Add(1)
		}
		return false
	}))
	ctx := group.WithSession(t.Context(), w.function, placement.StateCaller{}, false)
	group.SessionOf(ctx, w.function).MarkSafe()
	transport := w.node("ams").Transport(&w.View().Desired.Functions[w.function].Live.Manifest)
	send := func(method, path, body string) string {
		resp, err := transport.RoundTrip(httptest.NewRequestWithContext(ctx, method, "http://files.blob.internal"+path, strings.NewReader(body)))
		w.must(err)
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		w.must(err)
		return string(data)
	}
	large := strings.Repeat("x", chunk+1)
	send("PUT", "/large", large)
	if calls.Load() == 0 {
		t.Fatal("the write was not counted")
	}
	poll.Until(t, "reads without a call", func() bool {
		before := calls.Load()
		return send("GET", "/large", "") == large && strings.Contains(send("GET", "/", ""), "large") && calls.Load() == before
	})
	for i := range 10 {
		send("PUT", "/small", fmt.Sprint(i))
		if got := send("GET", "/small", ""); got != fmt.Sprint(i) {
			t.Errorf("read %q after writing %d", got, i)
		}
	}
	ctx = group.WithSession(t.Context(), w.function, placement.StateCaller{}, false)
	before := calls.Load()
	if send("GET", "/small", "") != "9" || calls.Load() == before {
		t.Error("a request with an unsafe method has read locally")
	}
}

func TestUpgradeMakesNoBlobStale(t *testing.T) {
	ctx := group.WithSession(t.Context(), "shop", placement.StateCaller{}, false)
	group.SessionOf(ctx, "shop").MarkSafe()
	get := httptest.NewRequestWithContext(ctx, "GET", "http://files.blob.internal/a", nil)

	for release, want := range map[string]bool{"": false, "0.4": false, "0.5": true, "0.10": true} {
		m := record.Migrate(perigee.Manifest{
			Name:          "shop",
			Compatibility: release,
			Reads:         "local",
			Blobs:         map[string]perigee.BlobStore{"files": {}, "chosen": {Reads: "local"}},
		})
		if got := blob.MayReadLocally(&m, m.Blobs["files"], get); got != want {
			t.Errorf("release %q: a copy may answer: %t", release, got)
		}
		if !blob.MayReadLocally(&m, m.Blobs["chosen"], get) {
			t.Errorf("release %q: the store's own key does not apply", release)
		}
	}
}
