package kv

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

const cartURL = "cart.state.internal/"

func expiringIn(d time.Duration) string {
	return fmt.Sprint("text/plain", store.ExpiresParameter, time.Now().Add(d).Unix())
}

// keysInOrder follows all pages of a listing by key. It repeats a request if the node asks for that, which happens
// when a busy machine cannot index a NATS bucket within one request.
func (w *world) keysInOrder(query string) (keys []string) {
	for from := ""; ; {
		var status int
		var body string
		w.until("the keys are indexed", func() bool {
			status, body, _ = w.ask("ams-1", "GET", cartURL+"?order=key&from="+from+query, "")
			return status != http.StatusServiceUnavailable || !strings.Contains(body, "still being indexed")
		})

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

func TestExpiredKeysAreHiddenAndSwept(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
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
	w.must(w.node["fra-1"].applyUpkeep(t.Context(), w.node["fra-1"].groups.ReplicaOf(w.View(), function), time.Now()))
	if kept := must(w.node["fra-1"].Kept(function)); kept[0].Keys != 2 {
		t.Errorf("after the sweep: %+v", kept)
	}
}

func TestTTLParameterSetsKeyExpiry(t *testing.T) {
	w := newCluster(t, perigee.GuaranteeStandby, "fra-1", "ams-1")
	expiry := func(key string) time.Duration {
		at, ok := store.Expiry(w.want("ams-1", "GET", cartURL+key, "", 200, "").Get("Content-Type"))
		if !ok {
			return 0
		}
		return time.Until(at).Round(time.Hour)
	}
	w.want("ams-1", "PUT", cartURL+"session?ttl=2d", "x", 204, "")
	w.want("ams-1", "POST", cartURL+"hits?add=1&ttl=3600", "", 200, "1")
	w.want("ams-1", "POST", cartURL+"hits?add=1&ttl=9h", "", 200, "2")
	w.want("ams-1", "POST", cartURL+"hits?add=1", "", 200, "3")
	if session, hits := expiry("session"), expiry("hits"); session != 48*time.Hour || hits != time.Hour {
		t.Errorf("the session expires in %v, the counter in %v", session, hits)
	}
	if w.want("ams-1", "PUT", cartURL+"session", "y", 204, ""); expiry("session") != 0 {
		t.Error("a put without ttl kept the expiry")
	}
	for _, ttl := range []string{"", "0", "-5s", "10ms", "soon", "99999d", "18446744073709551615"} {
		w.want("ams-1", "PUT", cartURL+"bad?ttl="+ttl, "x", 400, "invalid ttl")
	}
	w.want("ams-1", "PUT", cartURL+"bad?ttl=60", "x", 400, "both", "Content-Type", expiringIn(time.Hour))
	w.want("ams-1", "DELETE", cartURL+"bad?ttl=60", "", 400, "ttl")
	w.want("ams-1", "PUT", cartURL+"brief?ttl=1s", "x", 204, "")
	w.until("the key to expire", func() bool { status, _, _ := w.ask("fra-1", "GET", cartURL+"brief", ""); return status == 404 })
}

func TestListReturnsKeysInKeyOrder(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.listByKey()
}

func (w *world) listByKey() {
	t := w.t
	var want []string
	for i := range minEntriesToCacheIndex + 10 {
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
