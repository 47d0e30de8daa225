package node_test

import (
	"crypto/ed25519"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// startUpload returns once the guest of shop is reading a request, which must succeed when finish is called.
func startUpload(t *testing.T, m *devcluster.Member) (finish func()) {
	body, w := io.Pipe()
	t.Cleanup(func() { w.Close() })
	rec, done := httptest.NewRecorder(), make(chan struct{})
	go func() {
		defer close(done)
		defer body.Close()
		m.Node().Handler().ServeHTTP(rec, httptest.NewRequest(http.MethodPost, "https://shop."+m.Node().View().Desired.Domain+"/", body))
	}()
	_, err := w.Write(make([]byte, 2<<20)) // more than a gateway reads ahead
	noError(t, err)
	return func() {
		w.Close()
		<-done
		if rec.Code != http.StatusOK {
			t.Errorf("the running request got %d: %s", rec.Code, rec.Body)
		}
	}
}

func TestPinAndRemovalWaitForRunningRequest(t *testing.T) {
	t.Parallel()
	f, ctx := cluster(t, "fra", "ams"), t.Context()
	fra, ams := f.Member("fra-1"), f.Member("ams-1")
	op := operator(f, fra)
	fn := pack(t, "shop", wasmtest.DrainingHandler(0), perigee.Policy{Pin: []string{"fra"}})
	fn.State = map[string]perigee.Bucket{"carts": {}}
	rev := deploy(t, f, fn).Revision
	warm(t, f, "shop", rev)
	writeFromFra := func() int {
		resp, _ := node.StateOf(fra.Node()).Do("shop", "carts", httptest.NewRequest(http.MethodPut, "/anna", strings.NewReader("tea")))
		defer resp.Body.Close()
		return resp.StatusCode
	}
	awaitLeaving := func(want ...perigee.NodeID) {
		eventually(t, time.Minute, "the state is in ams", func() error {
			ids, err := op.Leaving(ctx, "shop")
			if primary := ams.Node().View().Desired.Primaries["shop"]; err != nil || len(primary) == 0 || primary[0].Node != "ams-1" || !slices.Equal(ids, want) {
				return fmt.Errorf("%v are leaving, want %v: %v", ids, want, err)
			}
			return nil
		})
	}

	finish := startUpload(t, fra)
	_, err := op.SetPlacement(ctx, "shop", &perigee.Policy{Pin: []string{"ams"}}, "")
	noError(t, err)
	awaitLeaving("fra-1")
	if code := writeFromFra(); code/100 != 2 {
		t.Errorf("a write during the request got %d", code)
	}
	finish()
	awaitLeaving()
	eventually(t, time.Minute, "fra-1 has lost access", func() error {
		if code := writeFromFra(); code != http.StatusForbidden {
			return fmt.Errorf("status %d", code)
		}
		return nil
	})

	incarnation, stranger := ams.Node().View().Observed.Nodes["ams-1"].Incarnation, *op
	stranger.Key = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	_, err = stranger.DrainForRemoval(ctx, "ams-1", incarnation)
	wantError(t, "another key", err, "not signed by an operator")
	_, err = op.DrainForRemoval(ctx, "ams-1", incarnation-1)
	wantError(t, "an earlier process", err, "not signed by an operator")

	awaitDrained := func(want bool) {
		eventually(t, time.Minute, "ams-1 drains", func() error {
			if drained, err := op.DrainForRemoval(ctx, "ams-1", incarnation); err != nil || drained != want || !fra.Node().View().Observed.Nodes["ams-1"].Draining {
				return fmt.Errorf("drained is %v: %v", drained, err)
			}
			return nil
		})
	}
	warm(t, f, "shop", rev)
	finish = startUpload(t, ams)
	awaitDrained(false)
	finish()
	awaitDrained(true)
	wantError(t, "an upgrade", ams.Node().Upgrade(ctx, ""), "drained for its removal")
}
