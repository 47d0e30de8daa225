package state

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

const cartURL = "cart.state.internal/"

func expiringIn(d time.Duration) string {
	return fmt.Sprint("text/plain", expiresParameter, time.Now().Add(d).Unix())
}

// keysInOrder follows all pages of a listing by key.
func (w *world) keysInOrder(query string) (keys []string) {
	for from := ""; ; {
		status, body, _ := w.ask("ams-1", "GET", cartURL+"?order=key&from="+from+query, "")
		var page List
		if err := json.Unmarshal([]byte(body), &page); err != nil {
			w.t.Fatalf("status %d: %s", status, body)
		}
		for _, k := range page.Keys {
			keys = append(keys, k.Key)
		}
		if from = page.Next; from == "" {
			return keys
		}
	}
}

func TestExpiry(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.ask("ams-1", "PUT", cartURL+"later", "1", "Content-Type", expiringIn(time.Hour))
	w.ask("ams-1", "PUT", cartURL+"past", "1", "Content-Type", expiringIn(-time.Second))
	w.ask("ams-1", "PUT", cartURL+"renewed", "1", "Content-Type", expiringIn(-time.Second))
	w.ask("ams-1", "PUT", cartURL+"renewed", "2", "If-None-Match", "*")
	if status, _, _ := w.ask("ams-1", "GET", cartURL+"past", ""); status != http.StatusNotFound {
		t.Errorf("expired key: status %d", status)
	}
	if status, _, _ := w.ask("ams-1", "PUT", cartURL+"bad", "1", "Content-Type", "text/plain; perigee-expires=soon"); status != http.StatusBadRequest {
		t.Errorf("invalid expiry: status %d", status)
	}
	if keys := w.keysInOrder(""); !slices.Equal(keys, []string{"later", "renewed"}) {
		t.Errorf("listed %q", keys)
	}
	home := w.node["fra-1"]
	home.sweep(t.Context())
	for key, removed := range map[string]bool{"later": false, "past": true, "renewed": false} {
		if e, err := home.here(function).all()["cart"].Get(key); err != nil || e.Removed != removed {
			t.Errorf("%s after the sweep: %+v, %v", key, e, err)
		}
	}
}

func TestListByKey(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	var want []string
	for i := range minIndexed + 10 {
		key := fmt.Sprint("u/", i*7919%1000)
		w.ask("fra-1", "PUT", cartURL+key, "1")
		want = append(want, key)
	}
	w.ask("fra-1", "PUT", cartURL+"v", "1")
	slices.Sort(want)
	if keys := w.keysInOrder("&prefix=u/&limit=50"); !slices.Equal(keys, want) {
		t.Fatalf("listed %q, want %q", keys, want)
	}
	// The index that was kept must follow later writes.
	w.ask("fra-1", "DELETE", cartURL+want[0], "")
	w.ask("fra-1", "PUT", cartURL+want[1], "2")
	w.ask("fra-1", "PUT", cartURL+"u/new", "1")
	if keys := w.keysInOrder("&prefix=u/&limit=50"); !slices.Equal(keys, append(want[1:], "u/new")) {
		t.Errorf("after changes: %q", keys)
	}
	if keys := w.keysInOrder("&prefix=u/n"); !slices.Equal(keys, []string{"u/new"}) {
		t.Errorf("with a longer prefix: %q", keys)
	}
	for _, query := range []string{"order=size", "order=key&limit=0", "order=key&from=!"} {
		if status, _, _ := w.ask("fra-1", "GET", cartURL+"?"+query, ""); status != http.StatusBadRequest {
			t.Errorf("%s: status %d", query, status)
		}
	}
}
