package kv

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

// follower reads the changes of the bucket cart.
type follower struct {
	w    *world
	mark string
}

// read returns the changes since its last call, as "key" or "-key".
func (f *follower) read(at perigee.NodeID, query string) string {
	f.w.t.Helper()
	var keys []string
	for more := true; more; {
		r, err := http.NewRequestWithContext(f.w.t.Context(), http.MethodGet, "http://bucket/?changes&after="+url.QueryEscape(f.mark)+query, http.NoBody)
		if err != nil {
			f.w.t.Fatal(err)
		}
		resp, err := f.w.node[at].Do(function, "cart", r)
		if err != nil {
			f.w.t.Fatal(err)
		}
		var page Changes
		if err := json.NewDecoder(resp.Body).Decode(&page); err != nil {
			f.w.t.Fatal(err)
		}
		resp.Body.Close()
		for _, c := range page.Keys {
			if c.Removed {
				c.Key = "-" + c.Key
			}
			keys = append(keys, c.Key)
		}
		f.mark, more = page.Mark, page.More
	}
	return strings.Join(keys, " ")
}

// A follower of a bucket must neither miss nor repeat a change.
func TestChangeFeedNeitherMissesNorRepeatsWhenPrimaryMoves(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {History: 2}}, "fra-1", "ams-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	write := func(at perigee.NodeID, method, key, trigger string) {
		t.Helper()
		r, err := http.NewRequestWithContext(perigee.WithTrigger(t.Context(), trigger), method, "http://cart.state.internal/"+key, strings.NewReader("v"))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := w.node[at].TransportFor(&perigee.Manifest{Name: function, State: map[string]perigee.Bucket{"cart": {}}}, nil).RoundTrip(r)
		if err != nil || resp.StatusCode != http.StatusNoContent {
			t.Fatalf("%s %s: %v, %v", method, key, resp, err)
		}
	}
	want := func(f *follower, at perigee.NodeID, query, want string) {
		t.Helper()
		if got := f.read(at, query); got != want {
			t.Errorf("changes %q, want %q", got, want)
		}
	}
	all, some := &follower{w: w}, &follower{w: w}
	want(all, "fra-1", "", "")
	write("fra-1", "PUT", "a", "")
	write("ams-1", "PUT", "b/1", "")
	write("ams-1", "PUT", "a", "queue")
	want(all, "fra-1", "", "b/1 a")
	want(some, "ams-1", "&prefix=b/", "b/1")
	write("ams-1", "DELETE", "a", "")
	write("ams-1", "PUT", "quiet", perigee.TriggerState)
	want(all, "fra-1", "", "-a")
	want(&follower{w: w}, "fra-1", "&since=99999999999999", "")

	w.run()
	w.until("the copy is whole", func() bool {
		h, _ := group.KeyNamed(function).Primary(w.View())
		return h.Standby == "ams-1"
	})
	write("fra-1", "PUT", "c", "")
	if err := w.node["fra-1"].groups.Move(t.Context(), group.KeyNamed(function), "ams-1"); err != nil {
		t.Fatal(err)
	}
	write("fra-1", "PUT", "d", "")
	want(all, "ams-1", "", "c d")
	want(some, "ams-1", "&prefix=b/", "")

	for i := range 1010 {
		write("ams-1", "PUT", fmt.Sprint("n", i%1005), "")
	}
	if got := strings.Fields(all.read("ams-1", "")); len(got) != 1005 || got[1004] != "n4" {
		t.Errorf("%d changes, the last is %s", len(got), got[len(got)-1])
	}
}
