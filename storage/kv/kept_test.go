package kv

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
)

// declare changes the buckets of the function's manifest.
func (w *world) declare(buckets map[string]perigee.Bucket) {
	w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.State = buckets })
}

// The bucket's data is available again if a manifest declares it within that time.
func TestUndeclaredBucketIsKeptFor30Days(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1")
	s := w.node["fra-1"]
	if err := s.groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.ask("fra-1", "PUT", key, "one")
	now := time.Now()
	kept := func() perigee.KeptStore {
		if err := s.applyUpkeep(t.Context(), s.groups.ReplicaOf(w.View(), function), now); err != nil {
			t.Fatal(err)
		}
		list, err := s.Kept(function)
		if err != nil || len(list) > 1 {
			t.Fatalf("%v, %v", list, err)
		}
		return append(list, perigee.KeptStore{})[0]
	}
	w.declare(nil)
	if k := kept(); k.Role != KeptRemoved || k.Until.Before(now.Add(29*24*time.Hour)) {
		t.Errorf("after a deploy without it: %+v", k)
	}
	if status, _, _ := w.ask("fra-1", "GET", key, ""); status != 400 {
		t.Errorf("it answers with %d", status)
	}
	now = now.Add(29 * 24 * time.Hour)
	if k := kept(); k.Role != KeptRemoved {
		t.Errorf("after 29 days: %+v", k)
	}
	w.declare(map[string]perigee.Bucket{"cart": {History: 2}})
	if k := kept(); k.Role != KeptPrimary || k.Limits.History != 2 {
		t.Errorf("declared again: %+v", k)
	}
	if _, body, _ := w.ask("fra-1", "GET", key, ""); body != "one" {
		t.Errorf("declared again, it has %q", body)
	}
	w.declare(nil)
	kept()
	now = now.Add(2 * 24 * time.Hour)
	if k := kept(); k.Role != "" {
		t.Errorf("after 31 days: %+v", k)
	}
}

// Each line has everything that is needed to write the key again.
func TestExportWritesOneLinePerKey(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1")
	s := w.node["fra-1"]
	if err := s.groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"a": "text", "b": "\xff\x00", "c": ""}
	for k, v := range want {
		w.ask("fra-1", "PUT", "cart.state.internal/"+k, v)
	}
	w.ask("fra-1", "PUT", "cart.state.internal/gone", "x")
	w.ask("fra-1", "DELETE", "cart.state.internal/gone", "")
	list, err := s.Kept("")
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := s.Export(function, list[0].ID, &out); err != nil {
		t.Fatal(err)
	}
	in, n := json.NewDecoder(&out), 0
	for ; in.More(); n++ {
		var e perigee.ExportedKey
		if err := in.Decode(&e); err != nil || string(e.Data()) != want[e.Key] {
			t.Errorf("%+v, %v", e, err)
		}
	}
	if n != len(want) {
		t.Errorf("%d keys", n)
	}
	if err := s.Export(function, "other", &out); err == nil {
		t.Error("a bucket that is not here was exported")
	}
}

// TestRestoredDumpHasSameValuesAndContinuesETagSequence restores into a new cluster.
func TestRestoredDumpHasSameValuesAndContinuesETagSequence(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "wdc-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.ask("fra-1", "PUT", key, "one")
	dir := t.TempDir()
	r, err := OpenRestorer(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := w.node["ams-1"].Dump(t.Context(), function, func(part []byte) error { return r.Add(function, part) }); err != nil {
		t.Fatal(err)
	}
	r.Close()
	if err := w.node["wdc-1"].Dump(t.Context(), function, func([]byte) error { return nil }); err == nil {
		t.Error("a node that may not have the state backs it up")
	}
	again := newWorld(t, map[string]perigee.Bucket{"cart": {}})
	if err := os.Rename(dir, filepath.Join(again.dir, "mad-1")); err != nil {
		t.Fatal(err)
	}
	again.Change(func(_ *perigee.Desired, o *perigee.Observed) {
		o.Nodes["mad-1"] = &perigee.Peer{NodeClaims: viewtest.Claims("mad-1"), State: perigee.NodeAlive}
	})
	again.start("mad-1")
	again.run()
	again.until("a home", func() bool { return len(again.View().Desired.Primaries[function]) > 0 })
	old, next := again.want("mad-1", "GET", key, "", 200, "one").Get("Etag"), again.want("mad-1", "PUT", key, "two", 204, "").Get("Etag")
	if settings := again.service("mad-1").groups.ReplicaOf(again.View(), function).Status().Settings; old != `"1-1"` || next != `"2-2"` || settings.Async {
		t.Errorf("restored ETag %s, next ETag %s, %+v", old, next, settings)
	}
}
