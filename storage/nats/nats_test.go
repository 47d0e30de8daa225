package nats

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

func open(t testing.TB, dir string) *Engine {
	t.Helper()
	e, err := Open(Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.Close)
	return e
}

func TestKeysWithArbitraryBytesAreReadableAfterReopen(t *testing.T) {
	dir := t.TempDir()
	e := open(t, dir)
	b, err := e.Create(Info{Function: "shop", Name: "cart", Number: 3})
	if err != nil {
		t.Fatal(err)
	}
	keys := []string{"a", "a/b", "a//b", "/", "//", "a/", "Grüße.*>", "=", "\x00 \xff", strings.Repeat("/ü", 340), "$JS/x"}
	for i, key := range keys {
		seq, err := b.Put(&store.Entry{Key: key, Type: "text/plain", Value: []byte(key), Version: store.Version{Number: 3}})
		if err != nil || seq != uint64(i+1) {
			t.Fatalf("%q: %d, %v", key, seq, err)
		}
	}
	if _, err := b.Get("other"); err != ErrNone {
		t.Errorf("no key: %v", err)
	}
	if _, err := Open(Config{Dir: dir}); !errors.Is(err, ErrLocked) {
		t.Error("two engines have one directory")
	}
	e.Close()
	e = open(t, dir)
	if got := e.Buckets(); len(got) != 1 || got[0].Info() != b.Info() {
		t.Fatalf("after a start: %v", got)
	}
	b = e.Buckets()[0]
	for i, key := range keys {
		got, err := b.Get(key)
		if err != nil || string(got.Value) != key || got.Key != key || got.Version != (store.Version{Number: 3, Seq: uint64(i + 1)}) || got.Type != "text/plain" || time.Since(got.Time) > time.Hour {
			t.Errorf("%q: %+v, %v", key, got, err)
		}
	}
	var seen []string
	for from := uint64(1); from > 0; {
		list, next, err := b.Scan("a/", from, 2)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range list {
			seen = append(seen, e.Key)
		}
		from = next
	}
	if got := fmt.Sprint(seen); got != "[a/b a//b a/]" {
		t.Errorf("keys below a/: %s", got)
	}
}

func TestFullBucketRefusesWritesButAllowsDeletes(t *testing.T) {
	b, err := open(t, t.TempDir()).Create(Info{Function: "f", Name: "b", Limits: perigee.BucketLimits{Size: 64 << 10}})
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for err == nil {
		n++
		_, err = b.Put(&store.Entry{Key: fmt.Sprint(n), Value: make([]byte, 5000)})
	}
	if !errors.Is(err, ErrFull) || n < 5 {
		t.Fatalf("write %d: %v", n, err)
	}
	for i := 1; i < n; i++ {
		if _, err := b.Put(&store.Entry{Key: fmt.Sprint(i), Removed: true}); err != nil {
			t.Fatal(err)
		}
	}
}

func BenchmarkPut(b *testing.B) {
	bucket, err := open(b, b.TempDir()).Create(Info{Function: "f", Name: "b"})
	if err != nil {
		b.Fatal(err)
	}
	for i := 0; b.Loop(); i++ {
		if _, err := bucket.Put(&store.Entry{Key: fmt.Sprint(i % 1000), Value: make([]byte, 100)}); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkGet(b *testing.B) {
	bucket, err := open(b, b.TempDir()).Create(Info{Function: "f", Name: "b"})
	if err != nil {
		b.Fatal(err)
	}
	if _, err := bucket.Put(&store.Entry{Key: "a", Value: make([]byte, 100)}); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if _, err := bucket.Get("a"); err != nil {
			b.Fatal(err)
		}
	}
}

// This must hold for any number of keys below a prefix.
func TestListingByPrefixGivesSameEntriesWithAndWithoutIndex(t *testing.T) {
	b := must(open(t, t.TempDir()).Create(Info{Function: "f", Name: "b", Limits: perigee.BucketLimits{History: 1}}))
	for i := range 1500 {
		must(b.publish(b.encodeMessage(&store.Entry{Key: fmt.Sprintf("user/%d/%d", i%100, i%1200)})))
	}
	all := func(read func(string, uint64, int) ([]*store.Entry, uint64, error), prefix string) (places []uint64) {
		for from := uint64(1); from > 0; {
			page, next, err := read(prefix, from, 5)
			if err != nil || len(page) > 5 {
				t.Fatal(len(page), err)
			}
			for _, e := range page {
				places = append(places, e.Position)
			}
			from = next
		}
		return places
	}
	for prefix, want := range map[string]int{"user/": 1200, "user/7/": 12, "user/7/1": 3, "none/": 0} {
		if got := all(b.List, prefix); len(got) != want || !slices.Equal(got, all(b.Scan, prefix)) {
			t.Errorf("%s: %d keys, want %d as a scan has them", prefix, len(got), want)
		}
	}
}

func TestHistoryReturnsValuesLargerThanPage(t *testing.T) {
	b := must(open(t, t.TempDir()).Create(Info{Function: "f", Name: "b", Limits: perigee.BucketLimits{History: 3}}))
	for range 5 {
		must(b.Put(&store.Entry{Key: "a", Value: make([]byte, 3<<20)}))
	}
	if list := must(b.History("a")); len(list) != 4 || list[3].Position != 5 {
		t.Errorf("%d entries", len(list))
	}
}
