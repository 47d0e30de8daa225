package cache

import (
	"testing"
	"time"
)

func TestCompressedFormCountsUntilItsBodyIsReplaced(t *testing.T) {
	c, k, body := New(1<<20), Key{Function: "f"}, make([]byte, 1000)
	size := func() int64 {
		c.store.CleanUp()
		return c.Size()
	}
	c.Store(k, BodyOnly(body, time.Now()))
	plain := size()
	c.StoreEncoded(k, body, "gzip", make([]byte, 300))
	if got := size(); got != plain+300 {
		t.Errorf("the size is %d, want %d", got, plain+300)
	}
	c.Store(k, BodyOnly(make([]byte, 1000), time.Now()))
	c.StoreEncoded(k, body, "br", make([]byte, 200))
	if got := size(); got != plain {
		t.Errorf("the size is %d after the body was replaced, want %d", got, plain)
	}
}
