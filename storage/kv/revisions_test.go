package kv

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// TestBucketSettingsOfNewRevisionApplyOnlyAfterRolloutSucceeds checks that a new revision can use its buckets before it is recorded, and
// that it changes the serving revision's buckets only after its rollout has succeeded.
func TestBucketSettingsOfNewRevisionApplyOnlyAfterRolloutSucceeds(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {History: 3}, "unused": {}}, "fra-1", "ams-1")
	primary, old := w.node["fra-1"], w.View().Desired.Functions[function].Live
	old.ID, old.Manifest.On = "old", []perigee.Trigger{{Cron: "* * * * *"}}
	w.must(primary.groups.Found(t.Context(), function))
	w.run()
	for range 3 {
		w.ask("fra-1", "PUT", key, "x")
	}
	put := func(url string) *http.Request { return httptest.NewRequest("PUT", url, strings.NewReader("x")) }
	has := func(bucket, role string, history int) func() bool {
		return func() bool {
			return slices.ContainsFunc(must(primary.Kept(function)), func(k perigee.KeptStore) bool {
				return k.Bucket == bucket && k.Role == role && k.Limits.History == history
			})
		}
	}
	candidate := w.node["ams-1"].TransportFor(&perigee.Manifest{Name: function, State: map[string]perigee.Bucket{"added": {History: 1}}}, nil)
	if resp := must(candidate.RoundTrip(put("http://added.state.internal/a"))); resp.StatusCode != http.StatusNoContent {
		t.Fatalf("the new revision got %s from its new bucket", resp.Status)
	}

	next := &perigee.Revision{ID: "new", Manifest: perigee.Manifest{Name: function, State: map[string]perigee.Bucket{"cart": {}, "added": {History: 2}}}}
	w.rollout.Store(&placement.Rollout{Stage: placement.StageStopped, Live: next.ID, Before: old.ID})
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		d.Functions = map[string]*perigee.Function{function: {Name: function, Live: next, Kept: []*perigee.Revision{old}}}
	})
	w.until("the home has seen the new manifest", has("added", KeptPrimary, 2))
	for _, bucket := range []string{"unused", Schedules} {
		if _, err := primary.Do(function, bucket, put("/a")); err != nil || !has(bucket, KeptPrimary, 0)() {
			t.Errorf("the serving revision has lost bucket %s: %v", bucket, err)
		}
	}
	w.wantKeys(key+"?history", "a", "a", "a")

	w.rollout.Store(nil)
	w.until("the new limits", has("cart", KeptPrimary, 0))
	w.until("the bucket is removed", has("unused", KeptRemoved, 0))
}

// TestRestoreIsAtomicAndNeverReplacesLiveState checks that a dump is loaded completely or not at all, only on an
// allowed node, and never over state that is in use.
func TestRestoreIsAtomicAndNeverReplacesLiveState(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "wdc-1")
	w.cutOff("ams-1", true) // it would otherwise become the standby and get a copy
	w.must(w.node["fra-1"].groups.Found(t.Context(), function))
	w.ask("fra-1", "PUT", key, "saved")
	var dump [][]byte
	w.must(w.node["fra-1"].Dump(t.Context(), function, func(part []byte) error { dump = append(dump, part); return nil }))
	restore := func(on perigee.NodeID, end error) error {
		rest := dump
		return w.node[on].Restore(t.Context(), function, func() (part []byte, err error) {
			if len(rest) == 0 {
				return nil, end
			}
			part, rest = rest[0], rest[1:]
			return part, nil
		})
	}
	if restore("ams-1", io.EOF) == nil {
		t.Fatal("state in use was replaced")
	}
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Revoked["fra-1"] = true })
	if restore("wdc-1", io.EOF) == nil {
		t.Fatal("state was restored outside its residency")
	}
	if err := restore("ams-1", io.ErrUnexpectedEOF); !errors.Is(err, io.ErrUnexpectedEOF) || len(must(w.node["ams-1"].Kept(""))) > 0 {
		t.Fatalf("an interrupted restore returned %v or left buckets behind", err)
	}
	w.must(restore("ams-1", io.EOF))
	w.node["ams-1"].stop()
	w.start("ams-1")
	if _, got, _ := w.ask("ams-1", "GET", key, ""); got != "saved" {
		t.Errorf("read %q", got)
	}
}
