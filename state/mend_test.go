package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state/engine"
)

// flip changes a bit of a value on the disk of a node that does not run. After a crash the engine reads its files anew.
func (w *world) flip(id perigee.NodeID, value string, crash bool) {
	w.t.Helper()
	folder := filepath.Join(w.dir, string(id), "jetstream", "$G", "streams", "*", "msgs")
	files, err := filepath.Glob(filepath.Join(folder, "*.blk"))
	if err != nil || len(files) != 1 {
		w.t.Fatal(files, err)
	}
	text, err := os.ReadFile(files[0])
	if err != nil {
		w.t.Fatal(err)
	}
	text[bytes.Index(text, []byte(value))] ^= 4
	if err := os.WriteFile(files[0], text, 0o600); err != nil {
		w.t.Fatal(err)
	}
	if crash {
		if err := os.Remove(filepath.Join(filepath.Dir(files[0]), "index.db")); err != nil {
			w.t.Fatal(err)
		}
	}
}

// noted has the copy know on its disk how far it is: it writes again what it does not know of.
func (w *world) noted() {
	w.t.Helper()
	for name, b := range w.node[w.home().Standby].here(function).all() {
		size, err := w.node[w.home().Node].here(function).all()[name].Size()
		if err == nil {
			info := b.Info()
			info.Copied = size.Last + 1
			err = b.SetInfo(info)
		}
		if err != nil {
			w.t.Fatal(err)
		}
	}
}

// TestFlippedBit: what a disk loses comes back from the other node's, as it was, and what was written since stays.
func TestFlippedBit(t *testing.T) {
	for _, damaged := range []perigee.NodeID{"fra-1", "ams-1"} {
		for _, crash := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s %v", damaged, crash), func(t *testing.T) {
				w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1", "ams-1")
				if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
					t.Fatal(err)
				}
				stop := w.run()
				want, tags := map[string]string{}, map[string]string{}
				write := func(key, value string) {
					status, _, h := w.ask("fra-1", "PUT", "cart.state.internal/"+key, value, "Content-Type", "text/x")
					if status != 204 {
						t.Fatalf("%s: %d", key, status)
					}
					want[key], tags[key] = value, h.Get("ETag")
				}
				for i := range 9 {
					write(fmt.Sprint(i), fmt.Sprint("this is value ", i))
				}
				write("8", "another one")
				w.ask("fra-1", "DELETE", "cart.state.internal/7", "")
				delete(want, "7")
				write("a", "last")
				w.copied("last")
				w.noted()

				stop()
				for _, s := range w.node {
					s.Close()
				}
				w.flip(damaged, "value 4", crash)
				for id := range w.node {
					w.start(id)
				}
				write("5", "new")
				w.run()
				same := func(id perigee.NodeID) bool {
					p := w.node[id].here(function)
					if p == nil || p.all()["cart"] == nil {
						return false
					}
					b := p.all()["cart"]
					for key, value := range want {
						if e, err := b.Get(key); err != nil || string(e.Value) != value || etag(e.Version) != tags[key] || e.Type != "text/x" {
							return false
						}
					}
					e, err := b.Get("7")
					return errors.Is(err, engine.ErrNone) || err == nil && e.Removed
				}
				done, ended := make(chan struct{}), make(chan struct{})
				go func() { // else the copy waits for writes
					defer close(ended)
					for {
						select {
						case <-done:
							return
						case <-time.After(10 * time.Millisecond):
							w.ask("fra-1", "PUT", "cart.state.internal/any", "")
						}
					}
				}()
				defer func() { close(done); <-ended }()
				compare := func() bool {
					return w.node[w.home().Standby].compare(t.Context(), function) == nil
				}
				w.until("both have all", func() bool { return compare() && same("fra-1") && same("ams-1") })
				if home := w.home().Node; home == damaged {
					t.Errorf("%s lost keys and is the home", home)
				}
				write("4", "after it")
				write("a", "the last one")
				w.copied("the last one")
				before := w.home()
				w.until("a comparison", compare)
				if !same("fra-1") || !same("ams-1") || w.home() != before {
					t.Error("all were well, and changed")
				}
			})
		}
	}
}

// TestCompareWrites: a copy that is behind, and keys that end, are no damage.
func TestCompareWrites(t *testing.T) {
	w := newWorld(t, map[string]perigee.Bucket{"cart": {TTL: perigee.Duration(300 * time.Millisecond)}}, "fra-1", "ams-1")
	if err := w.node["fra-1"].Found(t.Context(), function); err != nil {
		t.Fatal(err)
	}
	w.run()
	w.ask("fra-1", "PUT", key, "one")
	w.copied("one")
	before := [2]*bucket{w.node["fra-1"].here(function).all()["cart"], w.node["ams-1"].here(function).all()["cart"]}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var all sync.WaitGroup
	for client := range 2 {
		all.Go(func() {
			for i := range times(500, 20_000) {
				w.ask("fra-1", []string{"PUT", "PUT", "DELETE"}[i%3], fmt.Sprintf("cart.state.internal/%d/%d", client, i), "value")
			}
		})
	}
	go func() { all.Wait(); cancel() }()
	for ctx.Err() == nil {
		if err := w.node["ams-1"].compare(ctx, function); err != nil && ctx.Err() == nil {
			t.Error(err)
		}
	}
	if after := [2]*bucket{w.node["fra-1"].here(function).all()["cart"], w.node["ams-1"].here(function).all()["cart"]}; after != before || w.home().Node != "fra-1" {
		t.Errorf("something began anew, and %s is the home", w.home().Node)
	}
}
