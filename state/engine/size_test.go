package engine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
)

// TestSize measures a bucket of ten million keys and one of 50 GB, each beside one of a tenth of that. A figure's growth
// is 1 if it is the same for both, or for what depends on all keys, ten times as much.
func TestSize(t *testing.T) {
	need.Benchmark(t)
	for _, c := range []struct {
		name        string
		keys, value int
	}{{"10m", 10_000_000, 100}, {"50gb", 500_000, 100_000}} {
		var small, large []cost
		t.Run(c.name+"-tenth", func(t *testing.T) { small = costs(t, c.keys/10, c.value) })
		t.Run(c.name, func(t *testing.T) { large = costs(t, c.keys, c.value) })
		for i := range min(len(small), len(large)) {
			l := large[i]
			fmt.Printf("FIGURE state_%s_%s %.2f\nFIGURE state_%[1]s_%[2]s_growth %.2[4]f\n", c.name, l.name, l.value, l.value/small[i].value/l.work)
		}
	}
}

// cost is one figure of a bucket.
type cost struct {
	name  string
	value float64
	work  float64 // how many times as much there is to do with ten times the keys
}

func costs(t *testing.T, keys, size int) (list []cost) {
	all := func(name string, do func()) {
		began := time.Now()
		do()
		list = append(list, cost{name + "_s", time.Since(began).Seconds(), 10})
		t.Log(list[len(list)-1])
	}
	one := func(name string, do func(i int)) {
		var took []float64
		for range 51 {
			began := time.Now()
			do(rand.IntN(keys - 1000))
			took = append(took, 1000*time.Since(began).Seconds())
		}
		slices.Sort(took)
		list = append(list, cost{name + "_ms", took[len(took)/2], 1})
		t.Log(list[len(list)-1])
	}
	const each = 4 // keys of a user, which lie far apart
	user := func(i int) string { return fmt.Sprintf("user/%d/", i%(keys/each)) }
	key := func(i int) string { return fmt.Sprint(user(i), i/(keys/each)) }
	e, value := open(t, t.TempDir()), bytes.Repeat([]byte("x"), size)
	b := must(e.Create(Info{Function: "f", Name: "b"}))
	all("fill", func() {
		for at, page := 0, min(maxBatchEntries, 4_000_000/size); at < keys; at += page {
			var entries []*Entry
			for i := range page {
				entries = append(entries, &Entry{Key: key(at + i), Value: value})
			}
			if err := b.PutNew(entries); err != nil {
				t.Fatal(err)
			}
		}
	})
	reopen := func() {
		e = open(t, e.cfg.Dir)
		b = e.Buckets()[0]
	}
	all("restart", func() { e.Close(); reopen() })
	runtime.GC()
	runtime.GC() // pools keep their buffers for one round
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	list = append(list, cost{"heap_mib", float64(memory.HeapAlloc >> 20), 10})
	one("get", func(i int) { must(b.Get(key(i))) })
	one("put", func(i int) { must(b.Put(&Entry{Key: key(i), Value: value})) })
	one("list", func(i int) {
		if page, _, err := b.List(user(i), 1, 1000); len(page) != each {
			t.Fatal(len(page), err)
		}
	})
	one("page", func(i int) {
		if page, _, err := b.Log("", uint64(i), 1000); len(page) == 0 {
			t.Fatal(err)
		}
	})
	e.Close()
	crash(t, e)
	all("recover", reopen)
	if got := must(b.Size()).Keys; got != keys {
		t.Errorf("%d keys of %d are there", got, keys)
	}
	return list
}
