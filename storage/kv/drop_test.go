package kv

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestOnlyUndeclaredBucketCanBeDropped(t *testing.T) {
	cart := map[string]perigee.Bucket{"cart": {}}
	w := newWorld(t, cart, "fra-1", "ams-1")
	s := w.node["fra-1"]
	w.must(s.groups.Found(t.Context(), function))
	w.want("fra-1", "PUT", key, "one", 204, "")
	drop := func(want string) {
		t.Helper()
		_, err := w.node["ams-1"].Drop(t.Context(), function, "", "cart")
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Fatalf("got %v, want %q", err, want)
		}
	}
	drop("is in use")
	w.declare(nil)
	drop("is in use") // until upkeep has found that no revision serves with it
	w.must(s.applyUpkeep(t.Context(), s.groups.ReplicaOf(w.View(), function), time.Now()))
	w.declare(cart)
	drop("is in use")
	w.declare(nil)
	drop("")
	drop("no bucket cart")
	w.declare(cart)
	if status, body, _ := w.ask("fra-1", "GET", key, ""); status != 404 {
		t.Errorf("declared again, the bucket answers %d %q", status, body)
	}
}
