package routestats

import (
	"net/http/httptest"
	"slices"
	"testing"
)

func TestOnlyReadsThatNeverCalledAreCallFree(t *testing.T) {
	page := func(method, path string) uint64 { return PageOf("a", httptest.NewRequest(method, path, nil)) }
	var log CallLog
	log.Add(page("GET", "/items/1"), PageCalls{Requests: 1000, Callees: []string{"search"}})
	log.Add(page("GET", "/new"), PageCalls{Requests: 1})
	log.Add(page("POST", "/graphql"), PageCalls{Requests: 1000})
	log.Add(page("GET", "/rare"), PageCalls{Callees: []string{"auth"}})
	for scanned := range uint64(3 * maxPages) {
		log.Merge(CallLog{scanned + 1: {Requests: 1}})
	}
	log.Add(page("GET", "/rare"), PageCalls{Requests: 1000})
	free, share := log.FreeOf([]string{"auth"})
	if !slices.Equal(free, []uint64{page("GET", "/items/2")}) || share != 0.35 || len(log) > maxPages {
		t.Fatalf("free pages %v with share %v, of %d", free, share, len(log))
	}
	r := httptest.NewRequest("GET", "/items/1", nil)
	nextRevision := PageOf("b", r)
	r.Header.Set("Cookie", "session=1")
	if slices.Contains([]uint64{nextRevision, PageOf("a", r), page("GET", "/items/mine"), page("GET", "http://other.test/items/1")}, free[0]) {
		t.Error("another revision, class or path counts as the same page")
	}
}
