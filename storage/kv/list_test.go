package kv

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

func (w *world) list(url string) (keys []string, next string) {
	w.t.Helper()
	status, body, _ := w.ask("fra-1", "GET", url, "")
	var page List
	if err := json.Unmarshal([]byte(body), &page); err != nil || status != http.StatusOK {
		w.t.Fatalf("GET %s: %d %s", url, status, body)
	}
	for _, k := range page.Keys {
		keys = append(keys, k.Key)
	}
	return keys, page.Next
}

func (w *world) wantKeys(url string, want ...string) {
	w.t.Helper()
	if got, _ := w.list(url); !slices.Equal(got, want) {
		w.t.Errorf("GET %s lists %q, want %q", url, got, want)
	}
}

// TestListReturnsEachKeyOnceDuringChanges checks that a listing returns every key exactly once, whatever happens
// between its pages.
func TestListReturnsEachKeyOnceDuringChanges(t *testing.T) {
	t.Parallel()
	const host = "cart.state.internal/"
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
	w.must(w.node["fra-1"].groups.Found(t.Context(), function))
	var all []string
	for i := range 12 {
		all = append(all, fmt.Sprintf("k/%02d", i))
	}
	update := func(keys []string) {
		for _, key := range keys {
			w.ask("fra-1", "POST", host+key+"?add=1", "")
		}
	}
	check := func(name, prefix string, between func(page []string)) {
		var got []string
		for from := ""; len(got) <= len(all); {
			url := host + "?limit=5&prefix=" + prefix + "&from=" + from
			page, next := w.list(url)
			if got, from = append(got, page...), next; from == "" {
				break
			}
			w.wantKeys(url, page...) // a client may retry a page
			between(page)
		}
		if slices.Sort(got); !slices.Equal(got, all) {
			t.Errorf("%s, prefix %q: listed %q", name, prefix, got)
		}
	}
	update(all)
	for _, prefix := range []string{"", "k/"} {
		check("updating the listed keys", prefix, update)
		check("updating all keys", prefix, func([]string) { update(all) })
	}
	w.run()
	check("moving the bucket", "", func([]string) {
		w.must(w.node[w.primaryClaim().Node].groups.Move(t.Context(), group.KeyNamed(function), "ams-1"))
	})
}

func TestRestartedStandbyDoesNotReapplyWrites(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {History: 5}}, "fra-1", "ams-1")
	w.must(w.node["fra-1"].groups.Found(t.Context(), function))
	stop := w.run()
	for _, value := range []string{"one", "two", "three"} {
		w.ask("fra-1", "PUT", key, value)
		w.copied("ams-1", value)
	}
	_, before, _ := w.ask("fra-1", "GET", key+"?history", "")
	stop()
	w.node["ams-1"].stop()
	w.start("ams-1")
	w.run()
	w.ask("fra-1", "PUT", key+"2", "x") // the move has to wait for the restarted standby
	w.must(w.node["fra-1"].groups.Move(t.Context(), group.KeyNamed(function), "ams-1"))
	if _, after, _ := w.ask("ams-1", "GET", key+"?history", ""); after != before {
		t.Errorf("the history was %s and is %s", before, after)
	}
}
