package guestcache

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestCacheKeepsFunctionsSeparateAndStaysWithinSizeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Cache
		expect := func(status int, owner, method, query, body string) string {
			t.Helper()
			w := httptest.NewRecorder()
			c.Handler(owner).ServeHTTP(w, httptest.NewRequest(method, "/?"+query, strings.NewReader(body)))
			if w.Code != status {
				t.Errorf("%s %s of %s: status %d, want %d", method, query, owner, w.Code, status)
			}
			return w.Body.String()
		}
		expect(204, "a", "PUT", "key=k&ttl=60", "old")
		expect(204, "a", "PUT", "key=k&ttl=60", "new")
		if got := expect(200, "a", "GET", "key=k", ""); got != "new" {
			t.Errorf("got %q", got)
		}
		expect(404, "b", "GET", "key=k", "")
		if c.IsEmpty("a") || !c.IsEmpty("b") {
			t.Errorf("only a has an entry, but the counts are %v", c.counts)
		}
		time.Sleep(time.Minute)
		expect(404, "a", "GET", "key=k", "")
		if c.usedBytes != 0 || len(c.counts) != 0 {
			t.Errorf("the empty cache counts %d bytes and the entries %v", c.usedBytes, c.counts)
		}

		large := strings.Repeat("x", maxEntryBytes)
		expect(413, "a", "PUT", "key=k&ttl=60", large+"x")
		expect(204, "b", "PUT", "key=k&ttl=60", "evicted")
		for i := range capacityBytes / maxEntryBytes {
			expect(204, "a", "PUT", fmt.Sprint("ttl=60&key=", i), large)
		}
		expect(404, "a", "GET", "key=0", "")
		expect(200, "a", "DELETE", "key=1", "")
		expect(404, "a", "DELETE", "key=1", "")
		if c.IsEmpty("a") || !c.IsEmpty("b") {
			t.Errorf("after the evictions, the counts are %v", c.counts)
		}
	})
}
