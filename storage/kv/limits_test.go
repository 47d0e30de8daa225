package kv

import (
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

func TestBucketSizeAppliesFromFirstWriteUntilRolloutFails(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1")
	old := w.View().Desired.Functions[function].Live
	old.ID = "old"
	w.must(w.node["fra-1"].groups.Found(t.Context(), function))
	w.run()
	put := func(suffix string, want int) {
		t.Helper()
		if status, body, _ := w.ask("fra-1", "PUT", key+suffix, strings.Repeat("x", 2000)); status != want {
			t.Fatalf("got %d %q, want %d", status, body, want)
		}
	}
	put("1", http.StatusNoContent)

	next := &perigee.Revision{ID: "new", Manifest: perigee.Manifest{Name: function, State: map[string]perigee.Bucket{"cart": {Size: 3000}}}}
	w.rollout.Store(&placement.Rollout{Stage: placement.StageOne, Live: next.ID, Before: old.ID})
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.Functions = map[string]*perigee.Function{function: {Name: function, Live: next, Kept: []*perigee.Revision{old}}}
	})
	put("2", http.StatusInsufficientStorage)

	w.rollout.Store(&placement.Rollout{Stage: placement.StageStopped, Live: next.ID, Before: old.ID})
	w.until("the previous size applies", func() bool {
		status, _, _ := w.ask("fra-1", "PUT", key+"2", strings.Repeat("x", 2000))
		return status == http.StatusNoContent
	})
}
