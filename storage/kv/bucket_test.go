package kv

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestBucketBehavesAlikeOnThePrimaryAndElsewhere(t *testing.T) {
	for _, node := range []perigee.NodeID{"fra-1", "ams-1"} {
		t.Run(string(node), func(t *testing.T) {
			w, ctx := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1"), t.Context()
			w.must(w.service("fra-1").groups.Found(ctx, function))
			b := w.service(node).Bucket(function, "cart")
			w.must(b.CheckAccess(ctx))

			const key = "a b/?%#"
			if _, err := b.Get(ctx, key); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("a missing key: %v", err)
			}
			etag := must(b.Put(ctx, key, strings.NewReader("tea"), PutOptions{Type: "text/plain", IfETag: new("")}))
			if v := must(b.Get(ctx, key)); string(v.Data) != "tea" || v.Type != "text/plain" || v.ETag != etag {
				t.Errorf("got %+v, want the ETag %s", v, etag)
			}
			must(b.Put(ctx, key, nil, PutOptions{IfETag: &etag}))
			for _, stale := range []string{"", etag} {
				if _, err := b.Put(ctx, key, nil, PutOptions{IfETag: &stale}); !errors.Is(err, ErrConflict) {
					t.Errorf("a write that expects %q: %v", stale, err)
				}
			}

			mark := must(b.Changes(ctx, "", "", time.Unix(0, 0))).Mark
			must(b.Put(ctx, "quiet", strings.NewReader("40"), PutOptions{Quiet: true}))
			w.must(b.Delete(ctx, key))
			if got := must(b.Changes(ctx, "", mark, time.Time{})).Keys; len(got) != 1 || got[0].Key != key || !got[0].Removed {
				t.Errorf("the changes are %+v, want only the deletion", got)
			}
			if sum := must(b.Add(ctx, "quiet", 2)); sum != 42 {
				t.Errorf("the sum is %d", sum)
			}

			// The keys fill two pages, and are written in descending order.
			const count = maxKeysPerPage + 2
			var puts []Operation
			for n := count - 1; n >= 0; n-- {
				puts = append(puts, Operation{Op: "put", Key: fmt.Sprintf("n/%04d", n), Value: []byte{}})
			}
			w.must(b.Batch(ctx, puts[:count/2]))
			w.must(b.Batch(ctx, puts[count/2:]))
			for byKey, first := range map[bool]string{false: puts[0].Key, true: puts[count-1].Key} {
				var keys []string
				for k, err := range b.List(ctx, ListOptions{Prefix: "n/", ByKey: byKey}) {
					w.must(err)
					keys = append(keys, k.Key)
				}
				if len(keys) != count || keys[0] != first {
					t.Errorf("ByKey %t: got %d keys, want %d that start with %s", byKey, len(keys), count, first)
				}
			}
		})
	}
}

func TestMissingFileIsNotAMissingKey(t *testing.T) {
	b := Bucket(func(r *http.Request) (*http.Response, error) {
		return group.ErrorResponse(r, fs.ErrNotExist), fs.ErrNotExist
	})
	if _, err := b.Get(t.Context(), "a"); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}
