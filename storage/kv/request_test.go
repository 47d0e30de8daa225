package kv

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/nats"
)

func TestBucketRequestsReturnExpectedStatusCodesAndValues(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}, "short": {TTL: perigee.Duration(100 * time.Millisecond)}}, "fra-1", "ams-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.requests(nats.MaxValue)
}

// requests has one row for each kind of request that a function can make. The rows run in order, alternating between
// two nodes.
func (w *world) requests(largest int) {
	t := w.t
	const cart = "cart.state.internal/"
	odd := url.PathEscape("Grüße / *.>\n\x01")
	long := strings.Repeat("k", MaxKey)
	for i, c := range []struct {
		method, url, body string
		header            string
		status            int
		want              string // the body, or a part of it
	}{
		{"GET", cart + "a", "", "", 404, "no value"},
		{"PUT", cart + "a", "one", "", 204, ""},
		{"GET", cart + "a", "", "", 200, "one"},
		{"HEAD", cart + "a", "", "", 200, ""},
		{"GET", cart + "a", "", `If-None-Match: "1-1"`, 304, ""},
		{"GET", cart + "a", "", `If-Match: "1-9"`, 412, ""},
		{"PUT", cart + "a", "two", `If-None-Match: *`, 412, "read it again"},
		{"PUT", cart + "a", "two", `If-Match: "1-9"`, 412, "read it again"},
		{"PUT", cart + "a", "two", `If-Match: "0-1", "1-1"`, 204, ""},
		{"DELETE", cart + "a", "", `If-Match: "1-1"`, 412, ""},
		{"DELETE", cart + "a", "", "", 204, ""},
		{"DELETE", cart + "a", "", "", 204, ""},
		{"GET", cart + "a", "", "", 404, ""},
		{"PUT", cart + "a", "new", `If-None-Match: *`, 204, ""},
		{"PUT", cart + "b", "", "", 204, ""},
		{"GET", cart + "b", "", "", 200, ""},
		{"POST", cart + "n?add=5", "", "", 200, "5"},
		{"POST", cart + "n?add=-7", "", "", 200, "-2"},
		{"POST", cart + "n?add=1", "", `If-Match: "9-9"`, 412, "read it again"},
		{"POST", cart + "n?add=1", "", `If-None-Match: *`, 412, "read it again"},
		{"POST", cart + "n?add=1&add=2", "", "", 400, "repeated"},
		{"PUT", cart + "n?ttl=soon", "x", "", 400, "invalid ttl"},
		{"PUT", cart + "n?really", "x", "", 400, "%3F"},
		{"PUT", cart + "n", "x", "If-Unmodified-Since: Mon, 02 Jan 2006 15:04:05 GMT", 400, "If-Match"},
		{"PUT", cart + "n", "x", "Content-Range: bytes 1-1/2", 400, "whole value"},
		{"DELETE", cart + "n?version=1-1", "", "", 400, "If-Match"},
		{"GET", cart + "n?version=", "", "", 400, "version is empty"},
		{"GET", cart + "n?history&version=1-1", "", "", 400, "unsupported"},
		{"GET", cart + "?prefx=a", "", "", 400, "prefix, limit, from"},
		{"GET", cart + "?prefix=100%", "", "", 400, "invalid query"},
		{"GET", cart + "?from=x", "", "", 400, "invalid cursor"},
		{"POST", cart + "n?add=1", "", `If-Match: *`, 200, "-1"},
		{"PUT", cart + "a;b/c", "x", "", 204, ""},
		{"GET", cart + "?prefix=a;b/", "", "", 200, `{"keys":[{"key":"a;b/c"`},
		{"POST", cart + "n", "", "", 400, "?add=1"},
		{"POST", cart + "a?add=1", "", "", 409, "not an integer"},
		{"PUT", cart + "n", "9223372036854775807", "", 204, ""},
		{"POST", cart + "n?add=1", "", "", 409, "64 bits"},
		{"PUT", cart + odd, "odd", "", 204, ""},
		{"GET", cart + odd, "", "", 200, "odd"},
		{"PUT", cart + "x//y/", "slashes", "", 204, ""},
		{"GET", cart + "x//y/", "", "", 200, "slashes"},
		{"GET", cart + "x/y", "", "", 404, ""},
		{"PUT", cart + long, "long", "", 204, ""},
		{"GET", cart + long, "", "", 200, "long"},
		{"PUT", cart + long + "k", "", "", 400, "at most 1024"},
		{"PUT", cart, "x", "", 400, "the key is empty"},
		{"PUT", cart + "%ff", "x", "", 400, "not UTF-8"},
		{"PATCH", cart + "a", "", "", 405, "use GET"},
		{"GET", cart + "?limit=0", "", "", 400, "use 1 to 1000"},
		{"GET", cart + "?prefix=x/", "", "", 200, `"key":"x//y/"`},
		{"PUT", cart + "big", strings.Repeat("x", largest), "", 204, ""},
		{"PUT", cart + "big", strings.Repeat("x", nats.MaxValue+1), "", 413, "blob store"},
		{"GET", "card.state.internal/a", "", "", 400, "write [state.card]"},
		{"OPTIONS", "card.state.internal", "", "", 400, "write [state.card]"},
		{"OPTIONS", cart, "", "", 204, ""},
		{"PUT", "short.state.internal/a", "x", "", 204, ""},
	} {
		from := []perigee.NodeID{"fra-1", "ams-1"}[i%2]
		var h []string
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			h = []string{name, value}
		}
		status, body, _ := w.ask(from, c.method, c.url, c.body, h...)
		if status != c.status || !strings.Contains(body, c.want) || (c.want == "" && status < 300 && body != "") {
			t.Errorf("%d: %s %.80s %s from %s: %d %.200q, want %d %q", i, c.method, c.url, c.header, from, status, body, c.status, c.want)
		}
	}
	time.Sleep(110 * time.Millisecond)
	if status, _, _ := w.ask("fra-1", "GET", "short.state.internal/a", ""); status != 404 {
		t.Error("a value outlives its ttl")
	}
}

func TestConcurrentAddsAreNotLost(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1", "mad-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for i := range 10 {
		all.Go(func() {
			for range 10 {
				if status, body, _ := w.ask([]perigee.NodeID{"fra-1", "ams-1", "mad-1"}[i%3], "POST", "cart.state.internal/n?add=1", ""); status != 200 {
					t.Errorf("%d %s", status, body)
				}
			}
		})
	}
	all.Wait()
	if _, body, _ := w.ask("ams-1", "GET", "cart.state.internal/n", ""); body != "100" {
		t.Errorf("after 100 additions of 1: %s", body)
	}
}

func TestListPagesReturnEachLiveKeyOnce(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {History: 3}}, "fra-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	for i := range 25 {
		for range i%3 + 1 {
			w.ask("fra-1", "PUT", fmt.Sprintf("cart.state.internal/a/%d", i), "x")
		}
		w.ask("fra-1", "PUT", fmt.Sprintf("cart.state.internal/b/%d", i), "x")
	}
	w.ask("fra-1", "DELETE", "cart.state.internal/a/7", "")
	seen := map[string]int{}
	for from, pages := "1", 0; from != ""; pages++ {
		status, body, _ := w.ask("fra-1", "GET", "cart.state.internal/?prefix=a/&limit=4&from="+from, "")
		var page List
		if err := json.Unmarshal([]byte(body), &page); status != http.StatusOK || err != nil || len(page.Keys) > 4 || pages > 30 {
			t.Fatalf("%d %s", status, body)
		}
		for _, k := range page.Keys {
			seen[k.Key]++
		}
		from = page.Next
	}
	if len(seen) != 24 || seen["a/7"] != 0 || seen["a/24"] != 1 {
		t.Errorf("listed: %v", seen)
	}
}

func TestKeyHistoryKeepsConfiguredNumberOfPastValues(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {History: 2}}, "fra-1", "ams-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	for i := range 5 {
		w.ask("fra-1", "PUT", "cart.state.internal/a/b", fmt.Sprint(i))
		w.ask("fra-1", "PUT", "cart.state.internal/a/c", "x")
	}
	_, body, _ := w.ask("ams-1", "GET", "cart.state.internal/a/b?history", "")
	var list List
	if err := json.Unmarshal([]byte(body), &list); err != nil || len(list.Keys) != 3 || list.Keys[0].ETag != `"1-9"` {
		t.Fatalf("history: %s", body)
	}
	for i, k := range list.Keys {
		if _, body, _ := w.ask("ams-1", "GET", "cart.state.internal/a/b?version="+url.QueryEscape(k.ETag), ""); body != fmt.Sprint(4-i) {
			t.Errorf("%s is %q", k.ETag, body)
		}
	}
	if status, _, _ := w.ask("ams-1", "GET", "cart.state.internal/a/b?version=1-1", ""); status != 404 {
		t.Errorf("one that is gone: %d", status)
	}
}

// TestNodeOutsideResidencyCannotAccessState also checks that a primary with a full disk refuses writes.
func TestNodeOutsideResidencyCannotAccessState(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "wdc-1")
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.ask("fra-1", "PUT", "cart.state.internal/a", "secret")
	if status, body, _ := w.ask("wdc-1", "GET", "cart.state.internal/a", ""); status != http.StatusServiceUnavailable || !strings.Contains(body, "wdc-1 may not handle") {
		t.Errorf("from Washington: %d %s", status, body)
	}
	w.mu.Lock()
	w.full["fra-1"] = true
	w.mu.Unlock()
	if status, body, _ := w.ask("fra-1", "PUT", "cart.state.internal/a", "more"); status != http.StatusInsufficientStorage || !strings.Contains(body, "no room") {
		t.Errorf("full: %d %s", status, body)
	}
	if _, body, _ := w.ask("fra-1", "GET", "cart.state.internal/a", ""); body != "secret" {
		t.Errorf("full: read %s", body)
	}
}

func TestFunctionCannotWriteToInternalBucketThatTracksItsSchedules(t *testing.T) {
	w := newWorld(t, nil, "fra-1")
	w.View().Desired.Functions[function].Live.Manifest.On = []perigee.Trigger{{Cron: "* * * * *"}}
	if err := w.node["fra-1"].groups.Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	if status, body, _ := w.ask("fra-1", "PUT", Schedules+".state.internal/a", "x"); status != http.StatusBadRequest {
		t.Errorf("by the function: %d %s", status, body)
	}
	r := httptest.NewRequest("PUT", "/a", strings.NewReader("x"))
	if resp, err := w.node["fra-1"].Do(function, Schedules, r); err != nil || resp.StatusCode != http.StatusNoContent {
		t.Errorf("by the gateway: %v, %v", resp, err)
	}
}
